//! The `etcd://` backend.
//!
//! | key, after the prefix | contents |
//! |---|---|
//! | `record/NAME` | a record, whose version is the key's modification revision |
//! | `session/ID` | nothing; the key is attached to a lease, and the session ends when the key is deleted |
//! | `topics` | the topics of the latest write, as little-endian numbers; every client watches this key |
//! | `topics/CHANNEL` | the same for the clients of one of 255 [channels](Backend::channel) |

mod doctor;
mod members;
mod sessions;

use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, GetOptions, KeyValue, Txn, TxnOp, TxnOpResponse};
use futures_util::future::try_join_all;

use super::contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
use super::engine::{Engine, Finding};
use super::error::{Error, ErrorKind};
use super::multiplexed::Multiplexed;
use super::notifier::Notifier;
use super::options::ConnectOptions;
use super::pool::{Background, Pool, subscribe};
use super::task::random_id;
use super::url::Url;
use members::{Members, failure};

/// The default of etcd's `--max-txn-ops`.
const OPERATIONS_MAX: usize = 128;
/// The limit of a response: [`OPERATIONS_MAX`] values, which etcd limits to 1.5 MiB each by default.
const RESPONSE_MAX: usize = OPERATIONS_MAX * (2 << 20);

pub(super) struct Etcd {
    members: Arc<Members>,
    writes: Arc<Pool<Multiplexed<Members>>>,
    /// The pool for reads and sessions, so that renewals do not queue behind writes.
    reads: Arc<Pool<Multiplexed<Members>>>,
    _subscription: Background,
}

impl Etcd {
    pub(super) async fn open(url: Url, options: &ConnectOptions) -> Result<Self, Error> {
        let members = Arc::new(Members::parse(url, options)?);
        let shared = Multiplexed::new(&members);
        let [writes, reads] = [256, 64].map(|size| Pool::new(&shared, &members.notifier, size));
        let subscription =
            subscribe(Arc::clone(&members), members.notifier.clone(), Members::listen).await?;
        Ok(Self { members, writes, reads, _subscription: subscription })
    }

    fn record(&self, name: &str) -> String {
        self.members.key(format_args!("record/{name}"))
    }

    fn session(&self, id: u64) -> String {
        self.members.key(format_args!("session/{id:016x}"))
    }
}

impl Engine for Etcd {
    fn diagnose(&self) -> Call<Vec<Finding>> {
        let members = Arc::clone(&self.members);
        self.reads
            .run(|client| async move { doctor::diagnose(&members, Client::clone(&client)).await })
    }
}

impl Backend for Etcd {
    fn durability(&self) -> Durability {
        Durability::Majority
    }

    fn channel(&self) -> Option<NonZeroU8> {
        Some(self.members.channel)
    }

    fn notifier(&self) -> &Notifier {
        &self.members.notifier
    }

    fn check_permissions(&self) -> Call<()> {
        // etcd checks the permissions for both branches, and a transaction without conditions takes the first.
        let keys = [
            self.record("probe"),
            self.session(0),
            self.members.topics(None),
            self.members.topics(self.channel()),
        ];
        let txn = Txn::new().or_else(keys.map(|key| TxnOp::put(key, "", None)));
        let members = Arc::clone(&self.members);
        self.reads.run(|client| async move {
            client.kv_client().txn(txn).await.map(drop).map_err(|it| members.explain(it))
        })
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        let keys = names.iter().map(|name| self.record(name)).collect();
        let stored = |it: KeyValue| Stored::new(it.mod_revision() as u64, it.into_key_value().1);
        self.reads.run(move |client| async move {
            let values = get_all(&client, keys).await?;
            Ok(values.into_iter().map(|it| it.map(stored).unwrap_or_default()).collect())
        })
    }

    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        let channel = writes.first().and_then(|write| write.channel);
        let (mut conditions, mut changes) = (Vec::new(), Vec::new());
        for Write { name, expected, bytes, .. } in writes {
            let key = self.record(&name);
            conditions.push(Compare::mod_revision(key.as_str(), CompareOp::Equal, expected as i64));
            changes.push(match bytes.is_empty() {
                true => TxnOp::delete(key, None),
                false => TxnOp::put(key, bytes, None),
            });
        }
        if !topics.is_empty() {
            let topics: Vec<u8> = topics.into_iter().flat_map(u64::to_le_bytes).collect();
            changes.push(TxnOp::put(self.members.topics(channel), topics, None));
        }
        let txn = Txn::new().when(conditions).and_then(changes);
        self.writes.run(|client| async move {
            let response = client.kv_client().txn(txn).await.map_err(failure)?;
            let header = response.header().ok_or_else(|| malformed("a transaction"))?;
            Ok(response.succeeded().then_some(header.revision() as u64))
        })
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        let (start, skipped) = (self.record(&after) + "\0", self.record("").len());
        // `0` is the byte after `/`.
        let range = GetOptions::new().with_range(self.members.key("record0"));
        let options = range.with_keys_only().with_limit(limit.try_into().unwrap_or(i64::MAX));
        self.reads.run(move |client| async move {
            let response = client.kv_client().get(start, Some(options)).await.map_err(failure)?;
            let name = |it: &KeyValue| it.key_str().ok()?.get(skipped..).map(str::to_owned);
            response.kvs().iter().map(|it| name(it).ok_or_else(|| malformed("a listing"))).collect()
        })
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        let id = random_id();
        let key = self.session(id);
        self.reads
            .run(move |client| async move { sessions::open(&client, &key, ttl).await.map(|()| id) })
    }

    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool> {
        let key = self.session(id);
        self.reads.run(move |client| async move { sessions::renew(&client, &key, ttl).await })
    }

    fn close_session(&self, id: u64) -> Call<()> {
        let key = self.session(id);
        self.reads.run(|client| async move { sessions::close(&client, &key).await })
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        let keys = ids.into_iter().map(|id| self.session(id)).collect();
        self.reads.run(|client| async move {
            let keys = get_all(&client, keys).await?;
            try_join_all(keys.into_iter().map(|key| sessions::status(&client, key))).await
        })
    }
}

/// Reads each key linearizably.
async fn get_all(client: &Client, keys: Vec<String>) -> Result<Vec<Option<KeyValue>>, Error> {
    let pages = keys.chunks(OPERATIONS_MAX).map(|keys| {
        let gets = Vec::from_iter(keys.iter().map(|key| TxnOp::get(key.as_str(), None)));
        let mut client = client.kv_client().max_decoding_message_size(RESPONSE_MAX);
        async move { client.txn(Txn::new().and_then(gets)).await }
    });
    let pages = try_join_all(Vec::from_iter(pages)).await.map_err(failure)?;
    let value = |response| match response {
        TxnOpResponse::Get(mut found) => Ok(found.take_kvs().pop()),
        _ => Err(malformed("a read")),
    };
    pages.iter().flat_map(|page| page.op_responses()).map(value).collect()
}

fn malformed(request: &str) -> Error {
    Error::new(ErrorKind::Engine, format_args!("the response to {request} is malformed"))
}
