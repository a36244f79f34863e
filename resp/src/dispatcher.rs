//! Decides whether the server answers a request itself or forwards it to the store.

use std::collections::BTreeMap;
use std::mem::take;

use crate::command::{check, read};
use crate::errors::{shown, unknown, wrong};
use crate::options::{integer, number};
use crate::reply::{Answer, Protocol};
use crate::security::{Login, unauthenticated};
use crate::{Command, Reply, TRANSACTION_MAX, Transaction, VERSION, table};

/// The dispatcher's decision on how to answer a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Said(Answer),
    /// Switch to this protocol version, starting with this reply.
    Speaks(Protocol, Answer),
    /// Forward this command to the store, and send the store's reply.
    Carried(Command),
    /// Forward this `WATCH` to the store, which replies with a version for the keys.
    Watched(Command),
    /// Forward this `EXEC` to the store. The vector has one slot per queued command, filled if the server produced the
    /// reply itself.
    Executed(Command, Vec<Option<Reply>>),
    /// Reply with these sections of the store's `INFO` text, or with all sections if the list is empty.
    Info(Vec<String>),
    /// Reply with the role from the store's `INFO` text.
    Role,
    /// Reply with `OK` and close the connection.
    Quit,
}

/// The optional commands that a store supports.
#[derive(Clone, Copy)]
pub(crate) struct Served {
    /// See [`Store::OWN`](crate::Store::OWN).
    pub(crate) own: &'static [&'static str],
    /// See [`Store::TRANSACTS`](crate::Store::TRANSACTS).
    pub(crate) transacts: bool,
}

/// The protocol state of a connection: the login, the RESP version, the client name and the open transaction.
///
/// A client may pipeline requests without waiting for replies. When a request is rejected, the requests that depend on
/// it are therefore rejected too.
#[derive(Default)]
pub(crate) struct Dispatcher {
    id: u64,
    login: Login,
    name: Vec<u8>,
    protocol: Protocol,
    /// The commands queued since `MULTI`, or `None` outside a transaction.
    queue: Option<Queue>,
    /// The watched keys, each with the version at its first `WATCH`.
    watched: BTreeMap<Vec<u8>, i64>,
    /// The memory used by the watched keys and the queued commands, in bytes.
    held: usize,
    /// Whether a `WATCH` failed. If so, the next transaction is aborted.
    watch_failed: bool,
    /// Whether the last `SELECT` failed. If so, commands are rejected because they are meant for another database.
    select_failed: bool,
}

#[derive(Default)]
struct Queue {
    commands: Vec<Vec<Vec<u8>>>,
    /// One slot per queued command: the reply, or `None` if the store will produce the reply.
    replies: Vec<Option<Reply>>,
    is_refused: bool,
}

impl Response {
    /// Returns the size of the replies that the response already holds.
    pub(crate) fn ready_bytes(&self) -> usize {
        match self {
            Self::Said(answer) | Self::Speaks(_, answer) => answer.bytes(),
            Self::Executed(_, replies) => replies.iter().flatten().map(Reply::bytes).sum(),
            _ => 0,
        }
    }
}

const WRONG_DATABASE: &str =
    "DB index is out of range, expected 0: commands are rejected until SELECT 0";

impl Dispatcher {
    pub(crate) fn new(id: u64, login: Login) -> Self {
        Self { id, login, ..Self::default() }
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        !self.login.is_required()
    }

    /// Decides how to answer the request `words`, which must not be empty.
    pub(crate) fn dispatch(&mut self, words: &[&[u8]], served: Served) -> Response {
        let (name, args) = words.split_first().expect("a request has at least one word");
        let upper = name.to_ascii_uppercase();
        let heard = match &upper[..] {
            b"QUIT" => return Response::Quit,
            b"RESET" if args.is_empty() => {
                *self = Self::new(self.id, self.login.logged_out());
                return Response::Speaks(Protocol::Two, Reply::Word("RESET").into());
            }
            name if self.login.is_required() && !matches!(name, b"AUTH" | b"HELLO") => {
                check(words, name, served.own).and(Err(unauthenticated(name)))
            }
            b"MULTI" | b"EXEC" | b"DISCARD" | b"WATCH" | b"UNWATCH" => {
                self.transact(words, &upper, served)
            }
            _ if self.queue.is_some() => self.enqueue(&upper, words, served),
            _ => self.answer(&upper, words, served),
        };
        heard.unwrap_or_else(|refused| Response::Said(refused.into()))
    }

    /// Records the store's reply to a `WATCH` of `keys`. Returns the reply for the client.
    pub(crate) fn watched(&mut self, keys: Vec<Vec<u8>>, reply: Reply) -> Reply {
        if let Reply::Integer(moment) = reply {
            for key in keys {
                if self.watched.contains_key(&key) {
                    continue;
                }
                if let Err(refused) = self.hold(2 * size_of_val(&key) + key.len()) {
                    self.watch_failed = true;
                    return refused;
                }
                self.watched.insert(key, moment);
            }
            return Reply::Ok;
        }
        self.watch_failed = true;
        reply
    }

    /// Adds `bytes` to the memory used by the next transaction, or fails if that would exceed the limit.
    fn hold(&mut self, bytes: usize) -> Result<(), Reply> {
        if self.held + bytes > TRANSACTION_MAX {
            return Err(Reply::err(format_args!(
                "transaction too large, expected at most {TRANSACTION_MAX} bytes of commands and watched keys"
            )));
        }
        self.held += bytes;
        Ok(())
    }

    /// Answers a request outside of a transaction.
    fn answer(&mut self, upper: &[u8], words: &[&[u8]], served: Served) -> Result<Response, Reply> {
        let (name, args) = words.split_first().expect("a request has at least one word");
        let said = |reply: Reply| Ok(Response::Said(reply.into()));
        match (upper, args) {
            (b"INFO", sections) => {
                let sections = sections.iter().map(|section| shown(section)).collect();
                Ok(Response::Info(sections))
            }
            (b"ROLE", []) => Ok(Response::Role),
            (b"HELLO", args) => self.greet(args),
            (b"PING", []) => said(Reply::Word("PONG")),
            (b"PING" | b"ECHO", [text]) => said(Reply::Bytes(text.to_vec())),
            (b"SELECT", [index]) => {
                self.select_failed = integer(index) != Some(0);
                select(index).and_then(said)
            }
            (b"AUTH", args @ [_, ..]) => self.login.authenticate(args).and_then(said),
            (b"CLIENT", [sub, rest @ ..]) => self.client(sub, rest),
            (b"COMMAND", args) => match (table::command(args, served.own), args) {
                (Some(reply), _) => said(reply),
                (None, [docs, names @ ..]) if docs.eq_ignore_ascii_case(b"DOCS") => {
                    Ok(Response::Said(table::docs(names, served.own)))
                }
                (None, _) => Err(no_subcommand("COMMAND", args[0])),
            },
            (b"CONFIG", [get, _, ..]) if get.eq_ignore_ascii_case(b"GET") => {
                Ok(Response::Said(Answer::Map(Vec::new())))
            }
            (b"CONFIG", [get]) if get.eq_ignore_ascii_case(b"GET") => Err(wrong(b"config|get")),
            (b"CONFIG", [sub, ..]) => Err(no_subcommand("CONFIG", sub)),
            (
                b"ROLE" | b"PING" | b"ECHO" | b"SELECT" | b"AUTH" | b"CLIENT" | b"CONFIG"
                | b"RESET",
                _,
            ) => Err(wrong(name)),
            _ => {
                let command = read(words, served.own)?;
                if self.select_failed {
                    Err(Reply::err(WRONG_DATABASE))
                } else {
                    Ok(Response::Carried(command))
                }
            }
        }
    }

    /// Handles `HELLO [version [AUTH user password] [SETNAME name]]`.
    fn greet(&mut self, args: &[&[u8]]) -> Result<Response, Reply> {
        let (mut protocol, mut name) = (self.protocol, None);
        if let [version, options @ ..] = args {
            protocol = match integer(version) {
                Some(2) => Protocol::Two,
                Some(3) => Protocol::Three,
                Some(_) => {
                    return Err(Reply::Error("NOPROTO unsupported protocol version".to_owned()));
                }
                None => {
                    return Err(Reply::err("Protocol version is not an integer or out of range"));
                }
            };
            let mut rest = options;
            while let [option, more @ ..] = rest {
                rest = match (&option.to_ascii_uppercase()[..], more) {
                    (b"AUTH", [user, password, rest @ ..]) => {
                        self.login.authenticate(&[*user, *password])?;
                        rest
                    }
                    (b"SETNAME", [wished, rest @ ..]) => {
                        name = Some(named(wished)?);
                        rest
                    }
                    _ => {
                        let what = format!("Syntax error in HELLO option '{}'", shown(option));
                        return Err(Reply::err(what));
                    }
                };
            }
        }
        if self.login.is_required() {
            return Err(unauthenticated(b"HELLO"));
        }
        self.protocol = protocol;
        self.name = name.unwrap_or_else(|| take(&mut self.name));
        let text = |text: &str| Reply::Bytes(text.as_bytes().to_vec());
        let version = if protocol == Protocol::Two { 2 } else { 3 };
        let told = [
            ("server", text("redis")),
            ("version", text(VERSION)),
            ("proto", Reply::Integer(version)),
            ("id", Reply::Integer(self.id as i64)),
            ("mode", text("standalone")),
            ("role", text("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        let told =
            told.into_iter().map(|(name, value)| (text(name).into(), value.into())).collect();
        Ok(Response::Speaks(protocol, Answer::Map(told)))
    }

    /// Handles the `CLIENT` subcommands that client libraries send when they connect.
    fn client(&mut self, sub: &[u8], args: &[&[u8]]) -> Result<Response, Reply> {
        let reply = match (&sub.to_ascii_uppercase()[..], args) {
            (b"SETNAME", [name]) => {
                self.name = named(name)?;
                Reply::Ok
            }
            (b"GETNAME", []) if self.name.is_empty() => Reply::Nil,
            (b"GETNAME", []) => Reply::Bytes(self.name.clone()),
            (b"ID", []) => Reply::Integer(self.id as i64),
            (b"INFO", []) => {
                let (name, version) =
                    (shown(&self.name), if self.protocol == Protocol::Two { 2 } else { 3 });
                Reply::Bytes(
                    format!("id={} name={name} db=0 resp={version}\n", self.id).into_bytes(),
                )
            }
            (b"SETINFO", [_, ..]) => Reply::Ok,
            (b"NO-EVICT" | b"NO-TOUCH", [mode]) if is_one_of(mode, &["ON", "OFF"]) => Reply::Ok,
            (b"REPLY", [mode]) if is_one_of(mode, &["ON"]) => Reply::Ok,
            // The client expects no replies and would match them to later requests, so close the connection.
            (b"REPLY", [mode]) if is_one_of(mode, &["OFF", "SKIP"]) => return Ok(Response::Quit),
            (b"NO-EVICT" | b"NO-TOUCH" | b"REPLY", [_]) => return Err(Reply::syntax_error()),
            (b"SETNAME" | b"GETNAME" | b"ID" | b"INFO" | b"NO-EVICT" | b"REPLY", _) => {
                return Err(wrong(&[b"client|", sub].concat()));
            }
            _ => return Err(no_subcommand("CLIENT", sub)),
        };
        Ok(Response::Said(reply.into()))
    }

    /// Handles `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH`.
    fn transact(
        &mut self,
        words: &[&[u8]],
        upper: &[u8],
        served: Served,
    ) -> Result<Response, Reply> {
        let ok = || Ok(Response::Said(Reply::Ok.into()));
        match (upper, &words[1..], &mut self.queue) {
            (b"MULTI", [], Some(_)) => Err(Reply::err("MULTI calls can not be nested")),
            (b"MULTI", [], None) => {
                let is_refused = !served.transacts || self.select_failed;
                self.queue = Some(Queue { is_refused, ..Queue::default() });
                match served.transacts {
                    _ if self.select_failed => Err(Reply::err(WRONG_DATABASE)),
                    true => ok(),
                    false => Err(unknown(words)),
                }
            }
            (b"DISCARD", [], Some(_)) => {
                self.forget();
                ok()
            }
            (b"EXEC", [], Some(queue)) => {
                let Queue { commands, replies, is_refused } = take(queue);
                let (watched, watch_failed) = (take(&mut self.watched), self.watch_failed);
                self.forget();
                if is_refused || watch_failed {
                    let what = "EXECABORT Transaction discarded because of previous errors.";
                    return Err(Reply::Error(what.to_owned()));
                }
                let watched = watched.into_iter().collect();
                let command = Transaction { watched, commands }.into_command();
                Ok(Response::Executed(command, replies))
            }
            (b"EXEC", [_, ..], _) => {
                self.forget();
                let why = "wrong number of arguments for 'exec' command";
                Err(Reply::Error(format!("EXECABORT Transaction discarded because of: {why}")))
            }
            (b"EXEC" | b"DISCARD", [], None) => {
                Err(Reply::err(format_args!("{} without MULTI", shown(upper))))
            }
            (b"WATCH", [_, ..], Some(_)) => Err(Reply::err("WATCH inside MULTI is not allowed")),
            (b"WATCH", keys @ [_, ..], None) if served.transacts && !self.select_failed => {
                let args = keys.iter().map(|key| key.to_vec()).collect();
                Ok(Response::Watched(Command::Own { name: Transaction::WATCH, args }))
            }
            (b"UNWATCH", [], None) if served.transacts => {
                self.forget();
                ok()
            }
            (b"UNWATCH", [], Some(_)) => self.enqueue(upper, words, served),
            (_, _, queue) => {
                // Without its `WATCH`, the transaction would not be guarded as its client expects.
                self.watch_failed |= upper == b"WATCH";
                if let Some(queue) = queue {
                    queue.is_refused = true;
                }
                check(words, upper, served.own)?;
                Err(if self.select_failed { Reply::err(WRONG_DATABASE) } else { unknown(words) })
            }
        }
    }

    /// Ends the transaction and clears the watched keys.
    fn forget(&mut self) {
        (self.queue, self.watch_failed, self.held) = (None, false, 0);
        self.watched.clear();
    }

    /// Adds a request to the open transaction.
    fn enqueue(
        &mut self,
        upper: &[u8],
        words: &[&[u8]],
        served: Served,
    ) -> Result<Response, Reply> {
        let was_refused = self.queue.as_ref().is_some_and(|queue| queue.is_refused);
        let queued = self.queued(upper, words, served).and_then(|reply| {
            let size = || words.iter().map(|word| size_of::<Vec<u8>>() + word.len()).sum();
            if !was_refused {
                self.hold(size_of::<Reply>() + reply.as_ref().map_or_else(size, Reply::bytes))?;
            }
            Ok(reply)
        });
        let queue = self.queue.as_mut().expect("a transaction is open");
        match queued {
            // `EXEC` will fail, so the command need not be kept.
            Ok(_) if was_refused => {}
            Ok(reply) => {
                if reply.is_none() {
                    queue.commands.push(words.iter().map(|word| word.to_vec()).collect());
                }
                queue.replies.push(reply);
            }
            Err(refused) => {
                *queue = Queue { is_refused: true, ..Queue::default() };
                return Err(refused);
            }
        }
        Ok(Response::Said(Reply::Word("QUEUED").into()))
    }

    /// Validates a command in a transaction. Returns the command's reply, or `None` if the store will produce the
    /// reply.
    fn queued(
        &mut self,
        upper: &[u8],
        words: &[&[u8]],
        served: Served,
    ) -> Result<Option<Reply>, Reply> {
        if !served.transacts {
            return Err(Reply::err("MULTI was refused: commands are rejected until DISCARD"));
        }
        check(words, upper, served.own)?;
        match upper {
            b"UNWATCH" => Ok(Some(Reply::Ok)),
            // A failed `SELECT` aborts the transaction, because the next commands are meant for another database.
            b"SELECT" => select(words[1]).inspect_err(|_| self.select_failed = true).map(Some),
            b"PING" if words.len() > 2 => Ok(Some(wrong(upper))),
            b"PING" | b"ECHO" | b"COMMAND" => match self.answer(upper, words, served)? {
                Response::Said(Answer::Reply(reply)) => Ok(Some(reply)),
                _ => Err(no_transaction(words[0])),
            },
            b"INFO" | b"ROLE" | b"HELLO" | b"AUTH" | b"CLIENT" | b"CONFIG" => {
                Err(no_transaction(words[0]))
            }
            // These are slow or nondeterministic, so a replicated store could not put them into a single log entry.
            b"KEYS" | b"SCAN" | b"RANDOMKEY" | b"EVAL" | b"EVALSHA" | b"SCRIPT" => {
                Err(no_transaction(words[0]))
            }
            // As in Redis, invalid arguments produce an error reply for this command only. The others take effect.
            _ => Ok(read(words, served.own).err()),
        }
    }
}

fn no_transaction(name: &[u8]) -> Reply {
    Reply::err(format_args!("'{}' is not allowed in a transaction", shown(name)))
}

fn no_subcommand(command: &str, sub: &[u8]) -> Reply {
    Reply::err(format_args!("unknown subcommand '{}'. Try {command} HELP.", shown(sub)))
}

fn is_one_of(word: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
}

fn select(index: &[u8]) -> Result<Reply, Reply> {
    match i32::try_from(number(index)?) {
        Ok(0) => Ok(Reply::Ok),
        Ok(_) => Err(Reply::err("DB index is out of range")),
        Err(_) => Err(Reply::err(format_args!(
            "value is out of range, value must between {} and {}",
            i32::MIN,
            i32::MAX
        ))),
    }
}

fn named(name: &[u8]) -> Result<Vec<u8>, Reply> {
    match name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        true => Ok(name.to_vec()),
        false => {
            Err(Reply::err("Client names cannot contain spaces, newlines or special characters."))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Dispatches `lines` for a store that supports transactions, and returns the responses.
    fn heard(dispatcher: &mut Dispatcher, lines: &[&str]) -> Vec<Response> {
        let served = Served { own: &["TTL", "EVAL"], transacts: true };
        let hear = |line: &&str| {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            dispatcher.dispatch(&words, served)
        };
        lines.iter().map(hear).collect()
    }

    fn said(reply: Reply) -> Response {
        Response::Said(reply.into())
    }

    #[test]
    fn a_transaction_contains_the_queued_commands_and_watched_keys() {
        let mut dispatcher = Dispatcher::default();
        let watch = heard(&mut dispatcher, &["WATCH a"]).remove(0);
        let args = vec![b"a".to_vec()];
        assert_eq!(watch, Response::Watched(Command::Own { name: "WATCH", args: args.clone() }));
        assert_eq!(dispatcher.watched(args, Reply::Integer(7)), Reply::Ok);
        let lines = ["MULTI", "ttl a", "PING", "INCRBY a x", "EXEC", "EXEC"];
        let mut answers = heard(&mut dispatcher, &lines);
        assert_eq!(answers.pop(), Some(said(Reply::err("EXEC without MULTI"))));
        let Some(Response::Executed(Command::Own { name: "EXEC", args }, replies)) = answers.pop()
        else {
            panic!("expected an EXEC for the store");
        };
        let no_number = Reply::err("value is not an integer or out of range");
        assert_eq!(replies, [None, Some(Reply::Word("PONG")), Some(no_number)]);
        let transaction = Transaction::read(args).expect("a valid transaction");
        assert_eq!(transaction.watched, [(b"a".to_vec(), 7)]);
        assert_eq!(transaction.commands, [[b"ttl".to_vec(), b"a".to_vec()]]);
        let queued = said(Reply::Word("QUEUED"));
        assert_eq!(answers, [said(Reply::Ok), queued.clone(), queued.clone(), queued]);
    }

    #[test]
    fn a_transaction_is_refused_and_freed_when_it_exceeds_the_limit() {
        let mut dispatcher = Dispatcher::default();
        let set = format!("SET a {}", "x".repeat(TRANSACTION_MAX / 3));
        let answers = heard(&mut dispatcher, &["MULTI", &set, &set, &set, &set]);
        assert_eq!(answers[2], said(Reply::Word("QUEUED")));
        assert!(format!("{:?}", answers[3]).contains("transaction too large"));
        assert!(dispatcher.queue.as_ref().is_some_and(|queue| queue.commands.is_empty()));
        assert!(format!("{:?}", heard(&mut dispatcher, &["EXEC"])).contains("EXECABORT"));
        let again = heard(&mut dispatcher, &["MULTI", &set, &set, "EXEC"]).pop();
        assert_matches!(again, Some(Response::Executed(..)));
    }

    #[test]
    fn watched_keys_count_once_towards_the_limit() {
        let mut dispatcher = Dispatcher::default();
        let mut watch =
            |byte| dispatcher.watched(vec![vec![byte; TRANSACTION_MAX / 3]], Reply::Integer(1));
        assert_eq!([0, 0, 0, 1].map(&mut watch), [const { Reply::Ok }; 4]);
        assert_matches!(watch(2), Reply::Error(why) if why.contains("transaction too large"));
        assert!(format!("{:?}", heard(&mut dispatcher, &["MULTI", "EXEC"])).contains("EXECABORT"));
    }

    /// Otherwise the transaction would run without the guard that the client relies on.
    #[test]
    fn a_transaction_is_aborted_after_a_failed_watch() {
        let mut dispatcher = Dispatcher::default();
        heard(&mut dispatcher, &["WATCH a"]);
        let down = Reply::Error("CLUSTERDOWN no leader".to_owned());
        assert_eq!(dispatcher.watched(vec![b"a".to_vec()], down.clone()), down);
        let last = |dispatcher: &mut Dispatcher| {
            heard(dispatcher, &["MULTI", "GET a", "EXEC"]).pop().expect("three")
        };
        let over = "EXECABORT Transaction discarded because of previous errors.".to_owned();
        assert_eq!(last(&mut dispatcher), said(Reply::Error(over.clone())));
        assert!(matches!(last(&mut dispatcher), Response::Executed(..)), "only one aborts");
        let lines = ["MULTI", "GET a", "EVAL script 0", "EXEC"];
        assert_eq!(heard(&mut dispatcher, &lines).pop(), Some(said(Reply::Error(over))));
    }

    #[test]
    fn commands_are_refused_after_a_failed_select_in_a_transaction() {
        let mut dispatcher = Dispatcher::default();
        let last = heard(&mut dispatcher, &["MULTI", "SELECT 1", "EXEC", "DEL a"]).pop();
        assert_eq!(last, Some(said(Reply::err(WRONG_DATABASE))));
        let last = heard(&mut dispatcher, &["SELECT 0", "DEL a"]).pop();
        assert_matches!(last, Some(Response::Carried(_)));
    }

    #[test]
    fn replies_within_a_transaction_count_as_ready_bytes() {
        let echo = format!("ECHO {}", "x".repeat(1_000));
        let responses = heard(&mut Dispatcher::default(), &[&echo, "MULTI", &echo, &echo, "EXEC"]);
        let thousands = Vec::from_iter(responses.iter().map(|it| it.ready_bytes() / 1_000));
        assert_eq!(thousands, [1, 0, 0, 0, 2]);
    }
}
