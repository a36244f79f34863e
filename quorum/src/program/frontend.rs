//! The Redis frontend, which translates Redis commands into store requests.

mod cells;
mod cursors;
mod keys;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cluster::NodeId;
use quorum::{Call, Config, Error, Key, Keyspace, Request, Store, StoreError, Value};
use resp::{
    Command, Condition, Expiry, Heartbeat, Pipeline, REPLY_MAX, Reply, TypedCommand, side_by_side,
};

use crate::program::consistency::Consistency;
use crate::program::names::named;
use crate::program::window::Window;
use cells::Set;
use cursors::Cursors;

/// Returns the maximum number of keys that one command has in flight.
fn keys_in_flight() -> usize {
    platform::limit("command window", 64, 1..=4)
}

/// Executes Redis commands, with the node in this process as the coordinator. Commands on different keys run
/// concurrently. One client's commands on the same key run in order.
///
/// All clients use the same keyspace. Atomic read-modify-write commands (`SET` with `NX`, `XX` or `GET`, `INCR`,
/// `EXPIRE`) are rejected unless that keyspace is `cell`. In the other keyspaces, `DEL` returns the number of keys that
/// existed just before the deletion. `MSET` is not atomic: each key is set separately.
#[derive(Clone)]
pub(crate) struct Frontend {
    keyspace: Keyspace,
    here: NodeId,
    store: Store,
    config: Config,
    cursors: Arc<Cursors>,
    window: Arc<Window>,
    /// The heartbeat of the server thread that waits for this clone's commands.
    heartbeat: Heartbeat,
}

impl Frontend {
    /// Creates a frontend for the local node `here`. `config` is the configuration of the nodes in `store`.
    pub(crate) fn new(here: NodeId, store: Store, config: Config, keyspace: Keyspace) -> Self {
        let (cursors, window, heartbeat) = Default::default();
        Self { keyspace, here, store, config, cursors, window, heartbeat }
    }

    /// Returns the store key for the Redis key `name`.
    fn key(&self, name: Vec<u8>) -> Key {
        self.of_kind(named(name))
    }

    fn of_kind(&self, key: Key) -> Key {
        if self.keyspace == Keyspace::Register { key } else { self.keyspace.key(key.as_str()) }
    }

    fn of_cells(&self) -> bool {
        self.keyspace == Keyspace::Cell
    }
}

impl resp::Store for Frontend {
    type Session = Consistency;

    const OWN: &'static [&'static str] = &[
        Consistency::COMMAND,
        "KEYS",
        "SCAN",
        "DBSIZE",
        "TTL",
        "PTTL",
        "EXPIRETIME",
        "PEXPIRETIME",
        "SETNX",
        "GETDEL",
        "EXPIRE",
        "PEXPIRE",
        "PERSIST",
    ];
    const SLOW: &'static [&'static str] = &["KEYS", "DBSIZE"];
    const TURN_BYTES: usize = 512 << 10;

    /// Requests that arrive together share their messages and a disk sync.
    const GATHERS: bool = true;

    fn carry_out(&self, pipeline: &mut Pipeline<Consistency>) {
        self.carry_out_all(&mut [pipeline]);
    }

    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<Consistency>]) {
        let mut requests = Vec::new();
        let begun = pipelines.iter_mut().map(|pipeline| {
            if self.is_independent(pipeline) {
                let before = requests.len();
                self.take_all(pipeline, &mut requests);
                return Begun::Together(requests.len() - before);
            }
            let frontend = Self { heartbeat: Heartbeat::current(), ..self.clone() };
            let pipeline = std::mem::take(&mut **pipeline);
            Begun::Apart(cluster::call::Call::run(async move { frontend.converse(pipeline).await }))
        });
        let begun: Vec<_> = begun.collect();
        let mut replies = match requests.is_empty() {
            true => Vec::new(),
            false => self.store.ask_node_all(self.here, requests).wait(),
        }
        .into_iter();
        for (pipeline, begun) in pipelines.iter_mut().zip(begun) {
            match begun {
                Begun::Together(count) => replies
                    .by_ref()
                    .take(count)
                    .for_each(|reply| pipeline.reply(reply.map_or_else(failed, plain))),
                Begun::Apart(call) => **pipeline = call.wait(),
            }
        }
    }

    fn info(&self) -> String {
        let said = match self.store.status(self.here).wait() {
            Ok(status) => {
                let (keys, hints, whole) = (status.keys, status.hints, status.is_whole());
                format!("keys:{keys}\r\nhints:{hints}\r\nwhole:{}\r\n", u8::from(whole))
            }
            Err(error) => format!("why:{error}\r\n"),
        };
        let own = Consistency::default().told(&self.config, self.keyspace);
        let server = resp::about_server();
        let role = "role:master\r\nconnected_slaves:0";
        format!(
            "{server}# Replication\r\n{role}\r\nnode:{}\r\nconsistency:{own}\r\n{said}",
            self.here
        )
    }
}

/// The execution mode of one client's pipeline.
enum Begun {
    /// The pipeline added this many independent requests to a batch that is shared with other clients.
    Together(usize),
    Apart(cluster::call::Call<Pipeline<Consistency>>),
}

// The fast path for the most common pipelines, whose commands need no ordering.
impl Frontend {
    /// Returns `true` if the pipeline is a single `GET`, or contains only plain `SET`s of distinct keys.
    fn is_independent(&self, pipeline: &Pipeline<Consistency>) -> bool {
        if self.of_cells() {
            return false;
        }
        let set = |command| match command {
            &Command::Set {
                ref key,
                condition: Condition::Always,
                expires_in: None,
                returns_old: false,
                ..
            } => Some(key),
            _ => None,
        };
        let mut waiting = pipeline.waiting();
        match (waiting.next(), waiting.next()) {
            (Some(Command::Get(_)), None) => true,
            (Some(only), None) => set(only).is_some(),
            _ => {
                let mut keys = HashSet::new();
                pipeline.waiting().all(|command| set(command).is_some_and(|key| keys.insert(key)))
            }
        }
    }

    /// Converts all commands of an [independent](Self::is_independent) pipeline and appends them to `requests`.
    fn take_all(&self, pipeline: &mut Pipeline<Consistency>, requests: &mut Vec<Request>) {
        let consistency = pipeline.session;
        let commands = std::iter::from_fn(|| pipeline.take());
        requests.extend(commands.filter_map(|command| match command {
            Command::Get(key) => Some(consistency.get(self.key(key))),
            Command::Set { key, value, .. } => Some(consistency.put(self.key(key), value.into())),
            _ => None,
        }));
    }
}

/// Converts the store's reply to a plain `GET` or `SET` into a Redis reply.
fn plain(reply: quorum::protocol::Reply) -> Reply {
    match reply {
        quorum::protocol::Reply::Value { value, .. } => told(value.as_ref()),
        quorum::protocol::Reply::Written { .. } => Reply::Ok,
        quorum::protocol::Reply::Status(_) => failed(StoreError::Mismatch),
    }
}

impl Frontend {
    /// Executes one client's commands until the pipeline is empty or has used up its time.
    async fn converse(self, mut pipeline: Pipeline<Consistency>) -> Pipeline<Consistency> {
        let frontend = &self;
        let window = self.window.keys(&self.store, self.here).await;
        side_by_side(&mut pipeline, window, |consistency, command| {
            // Apply `CONSISTENCY` before any command executes, so that it affects exactly the commands that follow it.
            let chosen = match &command {
                Command::Own { name: Consistency::COMMAND, args } if !args.is_empty() => {
                    Consistency::wished(args, &frontend.config).map(|wished| *consistency = wished)
                }
                _ => Ok(()),
            };
            let consistency = *consistency;
            async move {
                let reply = match chosen {
                    Ok(()) => frontend.carry_out_one(consistency, command).await,
                    Err(refused) => Err(refused),
                };
                reply.unwrap_or_else(|refused| refused)
            }
        })
        .await;
        pipeline
    }

    /// Executes one command. Returns the Redis reply, or an error reply as `Err`.
    async fn carry_out_one(
        &self,
        consistency: Consistency,
        command: Command,
    ) -> Result<Reply, Reply> {
        let is_allowed = self.of_cells() || command.reads();
        match command {
            Command::Get(key) => {
                let value = held(self.get(consistency, key)).await?;
                Ok(told(value.as_ref()))
            }
            Command::MGet(keys) => self.mget(consistency, keys).await,
            Command::Exists(keys) => self.count(consistency, keys).await,
            Command::Del(keys) => self.del(consistency, keys).await,
            Command::Set { key, value, condition, expires_in, returns_old }
                if self.of_cells() || (condition == Condition::Always && !returns_old) =>
            {
                let set = Set { value: value.into(), condition, expires_in, returns_old };
                self.set(consistency, self.key(key), set).await
            }
            Command::Add { key, by } if self.of_cells() => {
                self.add(consistency, self.key(key), by).await
            }
            Command::Own { name: Consistency::COMMAND, args } if args.is_empty() => {
                Ok(Reply::Bytes(consistency.told(&self.config, self.keyspace).into_bytes()))
            }
            // `converse` has already applied the new levels.
            Command::Own { name: Consistency::COMMAND, .. } => Ok(Reply::Ok),
            Command::MSet(pairs) => self.mset(consistency, pairs).await,
            Command::Own { name: "EXPIRE" | "PEXPIRE", args }
                if self.of_cells() && args.len() > 2 =>
            {
                Err(Reply::err("options of this command are not supported"))
            }
            Command::Own { name, args } if is_allowed => {
                self.execute_typed(consistency, TypedCommand::parse(name, args)?).await
            }
            Command::Set { .. } | Command::Add { .. } | Command::Own { .. } => {
                Err(Reply::err("this command requires nodes that run with --redis-keyspace cell"))
            }
        }
    }

    /// Executes an optional command. Commands that write require the `cell` keyspace.
    async fn execute_typed(
        &self,
        consistency: Consistency,
        command: TypedCommand,
    ) -> Result<Reply, Reply> {
        match command {
            TypedCommand::Keys(pattern) => self.keys(&pattern).await,
            TypedCommand::Scan(scan) => self.scan(&scan).await,
            TypedCommand::DbSize => self.size().await,
            TypedCommand::Ttl(key, unit) => {
                Ok(expiry(held(self.get(consistency, key)).await?, platform::wall_clock(), unit))
            }
            TypedCommand::ExpireTime(key, unit) => {
                Ok(expiry(held(self.get(consistency, key)).await?, SystemTime::UNIX_EPOCH, unit))
            }
            TypedCommand::GetDel(key) => self.take(consistency, self.key(key)).await,
            TypedCommand::SetNx(key, value) => {
                let (value, condition) = (value.into(), Condition::IfAbsent);
                let set = Set { value, condition, expires_in: None, returns_old: false };
                let reply = self.set(consistency, self.key(key), set).await?;
                Ok(Reply::Integer(i64::from(reply == Reply::Ok)))
            }
            TypedCommand::Expire(key, expiry, _) => {
                let time_to_live = match expiry {
                    Expiry::Never => None,
                    Expiry::In(millis) => Some(Duration::from_millis(millis)),
                    Expiry::At(0) => Some(Duration::ZERO),
                    _ => return Err(Reply::syntax_error()),
                };
                self.expire(consistency, self.key(key), time_to_live).await
            }
            _ => Err(Reply::syntax_error()),
        }
    }

    async fn mget(&self, consistency: Consistency, keys: Vec<Vec<u8>>) -> Result<Reply, Reply> {
        let (mut values, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for some in keys.chunks(self.reads_together().await) {
            for call in self.get_all(consistency, some) {
                let value = held(call).await?;
                bytes += value.as_ref().map_or(0, |value| value.as_bytes().len());
                if keys.len() > 1 && bytes > REPLY_MAX {
                    return Err(Reply::too_long());
                }
                values.push(told(value.as_ref()));
            }
        }
        Ok(Reply::Array(values))
    }

    async fn count(&self, consistency: Consistency, keys: Vec<Vec<u8>>) -> Result<Reply, Reply> {
        let mut count = 0;
        for some in keys.chunks(self.reads_together().await) {
            for call in self.get_all(consistency, some) {
                count += i64::from(held(call).await?.is_some());
            }
        }
        Ok(Reply::Integer(count))
    }

    /// Sets each key separately. After a failure, some of the keys may have been set.
    async fn mset(
        &self,
        consistency: Consistency,
        pairs: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Result<Reply, Reply> {
        // If a key appears twice, the last value wins.
        let pairs: BTreeMap<Key, Value> =
            pairs.into_iter().map(|(key, value)| (self.key(key), Value::from(value))).collect();
        let all = pairs.len();
        let (mut pairs, mut done, mut doubtful, mut failure) = (pairs.into_iter(), 0, false, None);
        while failure.is_none() && pairs.len() > 0 {
            let put = |(key, value)| self.ask(consistency.put(key, value));
            for call in pairs.by_ref().take(keys_in_flight()).map(put).collect::<Vec<_>>() {
                match call.await {
                    Ok(_) => done += 1,
                    Err(error) => {
                        doubtful |= !error.is_without_effect();
                        failure = Some(error);
                    }
                }
            }
        }
        match failure {
            None => Ok(Reply::Ok),
            Some(error) if done == 0 && !doubtful => Err(failed(error)),
            Some(error) => {
                let text =
                    format!("UNKNOWN {done} of {all} keys were set; the others failed: {error}");
                Err(Reply::Error(text))
            }
        }
    }

    /// Deletes the keys sequentially, so a key that appears twice is counted once. After a failure, the earlier keys
    /// remain deleted.
    async fn del(&self, consistency: Consistency, keys: Vec<Vec<u8>>) -> Result<Reply, Reply> {
        let (mut count, all) = (0, keys.len());
        for (done, key) in keys.into_iter().map(|key| self.key(key)).enumerate() {
            match self.delete(consistency, key).await {
                Ok(was_held) => count += i64::from(was_held),
                Err(error) if done > 0 => {
                    let text = format!(
                        "UNKNOWN {done} of {all} keys were deleted; the next key failed: {error}"
                    );
                    return Err(Reply::Error(text));
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(Reply::Integer(count))
    }

    /// Deletes `key` and returns whether it existed. The deletion is sent even if the read finds no value, because the
    /// read may have reached only replicas that missed the write.
    async fn delete(&self, consistency: Consistency, key: Key) -> Result<bool, StoreError> {
        if self.of_cells() {
            let delete = consistency.delete(key).only_if(quorum::Condition::Present);
            return Ok(matches!(self.ask(delete).await?, quorum::protocol::Reply::Written { .. }));
        }
        let found = self.ask(consistency.get(key.clone())).await?;
        let was_held = matches!(found, quorum::protocol::Reply::Value { value: Some(_), .. });
        self.ask(consistency.delete(key)).await?;
        Ok(was_held)
    }

    /// Returns the number of keys that one command may read concurrently.
    async fn reads_together(&self) -> usize {
        self.heartbeat.beat();
        self.window.keys(&self.store, self.here).await.min(keys_in_flight())
    }

    /// Starts concurrent reads of all `keys`.
    fn get_all(
        &self,
        consistency: Consistency,
        keys: &[Vec<u8>],
    ) -> Vec<Call<quorum::protocol::Reply>> {
        keys.iter().map(|key| self.get(consistency, key.clone())).collect()
    }

    fn get(&self, consistency: Consistency, key: Vec<u8>) -> Call<quorum::protocol::Reply> {
        self.ask(consistency.get(self.key(key)))
    }

    fn ask(&self, request: Request) -> Call<quorum::protocol::Reply> {
        self.heartbeat.beat();
        self.store.ask_node(self.here, request)
    }
}

/// Waits for a read and returns the value that it found.
async fn held(call: Call<quorum::protocol::Reply>) -> Result<Option<Value>, Reply> {
    match call.await.map_err(failed)? {
        quorum::protocol::Reply::Value { value, .. } => Ok(value),
        quorum::protocol::Reply::Written { .. } | quorum::protocol::Reply::Status(_) => {
            Err(failed(StoreError::Mismatch))
        }
    }
}

fn told(value: Option<&Value>) -> Reply {
    value.map_or(Reply::Nil, |value| Reply::Bytes(value.as_bytes().to_vec()))
}

/// Returns the time from `since` until `value` expires, in units of `unit` milliseconds. The reply is -1 if the key
/// never expires, and -2 if the key does not exist.
fn expiry(value: Option<Value>, since: SystemTime, unit: i64) -> Reply {
    let Some(value) = value else { return Reply::Integer(-2) };
    let Some(until) = value.until() else { return Reply::Integer(-1) };
    let millis = until.duration_since(since).unwrap_or_default().as_millis() as i64;
    // Round to the nearest unit, as Redis does.
    Reply::Integer(millis.saturating_add(unit / 2) / unit)
}

/// Converts `error` into a Redis error reply. Only a request that fails with `UNKNOWN` may have taken effect, or may
/// still take effect.
fn failed(error: StoreError) -> Reply {
    let kind = match error {
        StoreError::Refused(Error::Unavailable { .. } | Error::TimedOut { .. }) => "CLUSTERDOWN",
        StoreError::Refused(Error::Overloaded { .. }) => "TRYAGAIN",
        StoreError::Refused(Error::InvalidQuorum { .. } | Error::TooLarge { .. }) => "ERR",
        StoreError::Refused(Error::Unknown { .. }) => "UNKNOWN",
        StoreError::NoAnswer(_) if error.is_without_effect() => "CLUSTERDOWN",
        StoreError::NoAnswer(_) | StoreError::Mismatch => "UNKNOWN",
    };
    Reply::Error(format!("{kind} {error}"))
}

#[cfg(test)]
mod tests;
