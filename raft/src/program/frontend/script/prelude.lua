-- Sets up the globals of a script as Redis 7.0 has them. `host` holds the functions that are written in Rust.
local host = ...
local globals = _G
local error, select, setfenv, setmetatable, tostring, type = error, select, setfenv, setmetatable, tostring, type
local plain_loadstring, plain_pcall, plain_xpcall = loadstring, pcall, xpcall
local byte, concat, find, sub = string.byte, table.concat, string.find, string.sub
local caught, fail = host.caught, host.fail

-- Read-only tables are empty proxies.
local READ_ONLY = "Attempt to modify a readonly table"
local function refuse() error(READ_ONLY, 2) end
local locked = setmetatable({}, { __newindex = refuse, __metatable = false })
local proxies = {}
local function read_only(contents)
    local proxy = setmetatable({}, { __index = contents, __newindex = refuse, __metatable = locked })
    proxies[proxy] = true
    return proxy
end
local environment = read_only(globals)

function globals.setmetatable(table, metatable)
    if proxies[table] then fail(READ_ONLY) end
    return setmetatable(table, metatable)
end

-- Scripts see the errors of Redis commands as strings in `pcall`, and as tables in `xpcall`.
local function unwrapped(ok, ...)
    if ok then return ok, ... end
    local why = caught((...))
    if type(why) == "table" and type(why.err) == "string" then why = why.err end
    return ok, why
end
function globals.pcall(...) return unwrapped(plain_pcall(...)) end
function globals.xpcall(body, handler)
    return plain_xpcall(body, function(why) return handler(caught(why)) end)
end

-- Lua does not verify bytecode, so only source text is loaded.
local function load_text(text, name)
    if byte(text) == 27 then return nil, "binary chunks are not accepted" end
    local chunk, why = plain_loadstring(text, name)
    if chunk then return setfenv(chunk, environment) end
    return nil, why
end
globals.loadstring = load_text
function globals.load(reader, name)
    local pieces = {}
    for piece in reader do
        if piece == "" then break end
        pieces[#pieces + 1] = piece
    end
    return load_text(concat(pieces), name or "=(load)")
end
for _, name in ipairs({ "dofile", "getfenv", "loadfile", "newproxy", "print", "setfenv" }) do
    globals[name] = nil
end

local redis = {
    call = host.call, pcall = host.pcall, setresp = host.setresp, sha1hex = host.sha1hex,
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = host.version, REDIS_VERSION_NUM = host.version_number,
}
local function is_one_string(...) return select("#", ...) == 1 and type((...)) == "string" end
local WRONG_ARGUMENTS = "ERR wrong number or type of arguments"
function redis.status_reply(...)
    return is_one_string(...) and { ok = ... } or { err = WRONG_ARGUMENTS }
end
function redis.error_reply(...)
    if not is_one_string(...) then return { err = WRONG_ARGUMENTS } end
    local text = ...
    if sub(text, 1, 1) == "-" then text = sub(text, 2) end
    return { err = find(text, " ", 1, true) and text or "ERR " .. text }
end
function redis.log(...)
    local level = tonumber((...) or "")
    if select("#", ...) < 2 then fail("redis.log() requires two arguments or more.") end
    if not level then fail("First argument must be a number (log level).") end
    if level < 0 or level > 3 then fail("Invalid debug level.") end
end
-- The effects of a script are always replicated, and to every node.
function redis.replicate_commands() return true end
function redis.set_repl(...)
    if select("#", ...) ~= 1 then fail("redis.set_repl() requires two arguments.") end
    local flags = tonumber((...)) or 0
    if flags < 0 or flags > 3 then
        fail("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
    end
end
function redis.acl_check_cmd() return true end
function redis.breakpoint() return false end
function redis.debug() end

globals.redis, globals._G = read_only(redis), environment
setmetatable(globals, {
    -- The libraries are made on first use, because most scripts need none.
    __index = function(_, name)
        local library = host.library(name)
        if not library then
            error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
        end
        globals[name] = read_only(library)
        return globals[name]
    end,
})

local function run(script, handler, keys, args)
    globals.KEYS, globals.ARGV = keys, args
    return plain_xpcall(script, handler)
end

-- Scripts share this state as long as none of them changes it. They can change the collector's settings, the standard
-- libraries and a few metatables, and they can write to a proxy with `rawset` or `table.insert`.
local getmetatable, next, rawequal, plain_collectgarbage = getmetatable, next, rawequal, collectgarbage
-- Lua does not collect when it reaches its memory limit, and incremental steps fall behind large strings.
plain_collectgarbage("setstepmul", 0)
local used_collector = false
function globals.collectgarbage(...)
    used_collector = true
    return plain_collectgarbage(...)
end

local originals = {}
for _, shared in ipairs({ coroutine, math, string, table, getmetatable(""), locked }) do
    local fields, count = {}, 0
    for name, value in next, shared do fields[name], count = value, count + 1 end
    originals[shared] = { fields = fields, count = count, metatable = getmetatable(shared) }
end

local function is_pristine()
    for proxy in next, proxies do
        if next(proxy) ~= nil then return false end
    end
    for shared, original in next, originals do
        local fields, count = original.fields, 0
        for name, value in next, shared do
            if not rawequal(fields[name], value) then return false end
            count = count + 1
        end
        if count ~= original.count or not rawequal(getmetatable(shared), original.metatable) then return false end
    end
    return not used_collector
end

return environment, run, is_pristine
