//! What stands between the commands of Redis and the store.

mod cells;
mod cursors;
mod keys;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cluster::NodeId;
use quorum::{Call, Config, Error, Key, Keyspace, Request, Store, StoreError, Value};
use resp::{Command, Condition, Pipeline, REPLY_MAX, Reply, side_by_side};

use crate::consistency::Consistency;
use crate::names::named;
use crate::window::Window;
use cells::{Set, lasting};
use cursors::Cursors;

/// How many keys of one command are asked for at the same time.
const TOGETHER: usize = 64;

/// Has the node in this process coordinate what its clients ask: commands of different keys side by side, so that none
/// waits for another, and one client's commands of the same key one after the other.
///
/// The keys of all clients are in one keyspace. Unless they are cells, it refuses what
/// reads and writes at one moment (`SET` with `NX`, `XX` or `GET`, `INCR`, `EXPIRE`), and `DEL` answers how many of the
/// keys were there a moment before. `MSET` sets each key by itself.
#[derive(Clone)]
pub(crate) struct Front {
    keyspace: Keyspace,
    here: NodeId,
    store: Store,
    config: Config,
    cursors: Arc<Cursors>,
    window: Arc<Window>,
}

impl Front {
    /// In front of the node `here`, of the nodes of `store`, which are configured so.
    pub(crate) fn new(here: NodeId, store: Store, config: Config, keyspace: Keyspace) -> Self {
        Self { keyspace, here, store, config, cursors: Arc::default(), window: Arc::default() }
    }

    /// The key of the store that clients call so.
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

impl resp::Store for Front {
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

    /// Requests that arrive together share their messages, and a sync.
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
            let (front, pipeline) = (self.clone(), std::mem::take(&mut **pipeline));
            Begun::Apart(cluster::call::Call::run(async move { front.converse(pipeline).await }))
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

/// How one client's commands are carried out.
enum Begun {
    /// So many, each answered by itself, with those of other clients.
    Together(usize),
    Apart(cluster::call::Call<Pipeline<Consistency>>),
}

// What most clients ask: it needs no order.
impl Front {
    /// Whether the client asks for one value, or sets some, each key once.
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

    /// Takes the commands of a client that is [independent](Self::is_independent).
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

/// The reply to `GET` or `SET`.
fn plain(reply: quorum::Reply) -> Reply {
    match reply {
        quorum::Reply::Value { value, .. } => told(value.as_ref()),
        quorum::Reply::Written { .. } => Reply::Ok,
        quorum::Reply::Status(_) => failed(StoreError::Mismatch),
    }
}

impl Front {
    /// Has one client's commands carried out, as far as its time allows.
    async fn converse(self, mut pipeline: Pipeline<Consistency>) -> Pipeline<Consistency> {
        let front = &self;
        let window = self.window.keys(&self.store, self.here).await;
        side_by_side(&mut pipeline, window, |consistency, command| {
            // What it chooses holds for all commands after it, though none has been carried out yet.
            let chosen = match &command {
                Command::Own { name: Consistency::COMMAND, args } if !args.is_empty() => {
                    Consistency::wished(args, &front.config).map(|wished| *consistency = wished)
                }
                _ => Ok(()),
            };
            let consistency = *consistency;
            async move {
                let reply = match chosen {
                    Ok(()) => front.carry_out_one(consistency, command).await,
                    Err(refused) => Err(refused),
                };
                reply.unwrap_or_else(|refused| refused)
            }
        })
        .await;
        pipeline
    }

    /// The reply, or the error that it is answered with.
    async fn carry_out_one(
        &self,
        consistency: Consistency,
        command: Command,
    ) -> Result<Reply, Reply> {
        match command {
            Command::Get(key) => {
                let value = held(self.get(consistency, key)).await?;
                Ok(told(value.as_ref()))
            }
            Command::MGet(keys) => self.mget(consistency, keys).await,
            Command::Exists(keys) => self.count(consistency, keys).await,
            Command::Del(keys) => self.del(consistency, keys).await,
            Command::Set { key, value, condition, expires_in, returns_old } if self.of_cells() => {
                let set = Set { value: value.into(), condition, expires_in, returns_old };
                self.set_cell(consistency, self.key(key), set).await
            }
            Command::Set {
                key,
                value,
                condition: Condition::Always,
                expires_in,
                returns_old: false,
            } => {
                let put = consistency.put(self.key(key), Value::from(value));
                self.ask(lasting(put, expires_in)).await.map_err(failed)?;
                Ok(Reply::Ok)
            }
            Command::Add { key, by } if self.of_cells() => {
                self.add(consistency, self.key(key), by).await
            }
            Command::Own {
                name: name @ ("SETNX" | "GETDEL" | "EXPIRE" | "PEXPIRE" | "PERSIST"),
                args,
            } if self.of_cells() => self.carry_out_on_cell(consistency, name, args).await,
            Command::Own { name: "KEYS", args } => self.keys(&args[0]).await,
            Command::Own { name: "SCAN", args } => self.scan(&args).await,
            Command::Own { name: "DBSIZE", .. } => self.size().await,
            Command::Own { name: name @ ("TTL" | "PTTL" | "EXPIRETIME" | "PEXPIRETIME"), args } => {
                let value = held(self.get(consistency, args.concat())).await?;
                Ok(Reply::Integer(end(name, value.as_ref())))
            }
            Command::Own { name: Consistency::COMMAND, args } if args.is_empty() => {
                Ok(Reply::Bytes(consistency.told(&self.config, self.keyspace).into_bytes()))
            }
            // It has chosen.
            Command::Own { name: Consistency::COMMAND, .. } => Ok(Reply::Ok),
            Command::MSet(pairs) => self.mset(consistency, pairs).await,
            Command::Set { .. } | Command::Add { .. } | Command::Own { .. } => Err(Reply::err(
                "a key here is only read or written, as a whole; where nodes run with --redis-keyspace cell it may also be changed",
            )),
        }
    }

    /// A command that changes one key, with these arguments.
    async fn carry_out_on_cell(
        &self,
        consistency: Consistency,
        name: &str,
        args: Vec<Vec<u8>>,
    ) -> Result<Reply, Reply> {
        let mut args = args.into_iter();
        let key = self.key(args.next().unwrap_or_default());
        let (next, more) = (args.next(), args.next());
        let time_to_live = || {
            let unit = if name == "EXPIRE" { 1000 } else { 1 };
            let millis = resp::time_to_live(next.as_deref().unwrap_or_default(), unit, name)?;
            // What is over is gone at once.
            Ok::<_, Reply>(Some(Duration::from_millis(u64::try_from(millis).unwrap_or(0))))
        };
        match name {
            _ if more.is_some() => Err(Reply::err("options of this command are not served here")),
            "GETDEL" => self.take(consistency, key).await,
            "PERSIST" => self.expire(consistency, key, None).await,
            "SETNX" => {
                let value = next.unwrap_or_default().into();
                let condition = Condition::IfAbsent;
                let set = Set { value, condition, expires_in: None, returns_old: false };
                let reply = self.set_cell(consistency, key, set).await?;
                Ok(Reply::Integer(i64::from(reply == Reply::Ok)))
            }
            _ => self.expire(consistency, key, time_to_live()?).await,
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

    /// Each key by itself. What fails may have had its effect on some.
    async fn mset(
        &self,
        consistency: Consistency,
        pairs: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Result<Reply, Reply> {
        // Of a key that is named twice, the last value is set.
        let pairs: BTreeMap<Key, Value> =
            pairs.into_iter().map(|(key, value)| (self.key(key), Value::from(value))).collect();
        let all = pairs.len();
        let (mut pairs, mut done, mut doubtful, mut failure) = (pairs.into_iter(), 0, false, None);
        while failure.is_none() && pairs.len() > 0 {
            let put = |(key, value)| self.ask(consistency.put(key, value));
            for call in pairs.by_ref().take(TOGETHER).map(put).collect::<Vec<_>>() {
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
                let text = format!("UNKNOWN {done} of {all} keys were set; of the others: {error}");
                Err(Reply::Error(text))
            }
        }
    }

    /// One after the other: a key that is named twice is there once. What fails after the first was deleted had that
    /// effect.
    async fn del(&self, consistency: Consistency, keys: Vec<Vec<u8>>) -> Result<Reply, Reply> {
        let (mut count, all) = (0, keys.len());
        for (done, key) in keys.into_iter().map(|key| self.key(key)).enumerate() {
            match self.delete(consistency, key).await {
                Ok(was_held) => count += i64::from(was_held),
                Err(error) if done > 0 => {
                    let text =
                        format!("UNKNOWN {done} of {all} keys were deleted; the next: {error}");
                    return Err(Reply::Error(text));
                }
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(Reply::Integer(count))
    }

    /// Whether it was there. What the read does not find is deleted too: it may have asked a replica that has missed
    /// the write.
    async fn delete(&self, consistency: Consistency, key: Key) -> Result<bool, StoreError> {
        if self.of_cells() {
            let delete = consistency.delete(key).only_if(quorum::Condition::Present);
            return Ok(matches!(self.ask(delete).await?, quorum::Reply::Written { .. }));
        }
        let found = self.ask(consistency.get(key.clone())).await?;
        let was_held = matches!(found, quorum::Reply::Value { value: Some(_), .. });
        self.ask(consistency.delete(key)).await?;
        Ok(was_held)
    }

    /// How many keys of one command are read at the same time.
    async fn reads_together(&self) -> usize {
        self.window.keys(&self.store, self.here).await.min(TOGETHER)
    }

    /// All at the same time.
    fn get_all(&self, consistency: Consistency, keys: &[Vec<u8>]) -> Vec<Call<quorum::Reply>> {
        keys.iter().map(|key| self.get(consistency, key.clone())).collect()
    }

    fn get(&self, consistency: Consistency, key: Vec<u8>) -> Call<quorum::Reply> {
        self.ask(consistency.get(self.key(key)))
    }

    fn ask(&self, request: Request) -> Call<quorum::Reply> {
        self.store.ask_node(self.here, request)
    }
}

/// What a read found.
async fn held(call: Call<quorum::Reply>) -> Result<Option<Value>, Reply> {
    match call.await.map_err(failed)? {
        quorum::Reply::Value { value, .. } => Ok(value),
        quorum::Reply::Written { .. } | quorum::Reply::Status(_) => {
            Err(failed(StoreError::Mismatch))
        }
    }
}

fn told(value: Option<&Value>) -> Reply {
    value.map_or(Reply::Nil, |value| Reply::Bytes(value.as_bytes().to_vec()))
}

/// When a key expires that holds `value`, as the command `name` tells it: -1 for never, -2 for a key that is not there.
fn end(name: &str, value: Option<&Value>) -> i64 {
    let Some(value) = value else { return -2 };
    let Some(until) = value.until() else { return -1 };
    let since = match name {
        "TTL" | "PTTL" => SystemTime::now(),
        _ => SystemTime::UNIX_EPOCH,
    };
    let millis = until.duration_since(since).unwrap_or_default().as_millis() as i64;
    match name {
        // To the nearest, as of Redis.
        "TTL" | "EXPIRETIME" => millis.saturating_add(500) / 1000,
        _ => millis,
    }
}

/// In the words that Redis has for it. Only `UNKNOWN` may have had an effect, or have one yet.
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
