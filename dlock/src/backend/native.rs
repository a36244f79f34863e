//! The `dlock://` backend, which stores locks in a cluster of [`ServiceNode`](crate::ServiceNode)s.
//!
//! Each call is one request to the leader. Concurrent calls share one connection, and the leader commits them in batches.

mod address;
mod link;
mod port;

use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use dlock_client::backend::{
    Backend, Call, ConnectOptions, Durability, Error, Notifier, SessionStatus, Stored, Write,
};
use dlock_client::internal::{Engine, Finding, Url, sleep};

use crate::service::protocol::{
    Cursor, Lookup, RecordReply, RecordRequest, RecordWrite, Update, channel_marker, channel_of,
};
use link::Link;

/// The pause before a failed subscription is repeated.
const RESUBSCRIBE: Duration = Duration::from_millis(100);

pub(super) fn open(url: Url, options: ConnectOptions) -> Call<Arc<dyn Engine>> {
    Call::run(async move { Ok(Arc::new(Native::open(url, &options).await?) as Arc<dyn Engine>) })
}

struct Native {
    link: Link,
    /// The random id that ties this client's sessions to its polls.
    client: u64,
    notifier: Notifier,
    /// Dropping the backend cancels this task, which closes the connections.
    listener: Option<cluster::call::Call<()>>,
    has_tls: bool,
}

impl Native {
    async fn open(url: Url, options: &ConnectOptions) -> Result<Self, Error> {
        let has_tls = url.get("sslcert").is_some();
        let link = Link::new(address::connect(url)?);
        let (client, notifier) = (platform::random(), Notifier::default());
        if options.creates_nothing && !link.is_enabled().await? {
            link.probe().await?;
            return Ok(Self { link, client, notifier, listener: None, has_tls });
        }
        link.enable().await?;
        let (cursor, _) = poll(&link, client, None).await?;
        let listener = listen(link.clone(), client, cursor, notifier.clone());
        Ok(Self {
            link,
            client,
            notifier,
            listener: Some(cluster::call::Call::run(listener)),
            has_tls,
        })
    }

    fn open_for(&self, client: Option<u64>, ttl: Duration) -> Call<u64> {
        self.link.send(RecordRequest::Update(Update::Open { ttl, client }), |reply| {
            let RecordReply::Opened(id) = reply else { return None };
            Some(id)
        })
    }
}

fn poll(link: &Link, client: u64, cursor: Option<Cursor>) -> Call<(Cursor, Option<Vec<u64>>)> {
    link.send(RecordRequest::Poll { client, cursor }, |reply| {
        let RecordReply::Polled { cursor, topics } = reply else { return None };
        Some((cursor, topics))
    })
}

/// Delivers the topics after `cursor` to `notifier`.
async fn listen(link: Link, client: u64, mut cursor: Cursor, notifier: Notifier) {
    loop {
        let Ok((next, topics)) = poll(&link, client, Some(cursor)).await else {
            sleep(RESUBSCRIBE).await;
            // The cluster may have been rebuilt. If this fails, so does the next poll.
            let _ = link.enable().await;
            continue;
        };
        cursor = next;
        match topics {
            Some(topics) => topics.into_iter().for_each(|topic| notifier.notify(topic)),
            None => notifier.reconnected(),
        }
    }
}

impl Engine for Native {
    fn is_set_up(&self) -> bool {
        self.listener.is_some()
    }

    fn diagnose(&self) -> Call<Vec<Finding>> {
        let tls = Finding::of_tls(
            self.has_tls.then_some(true),
            "give the nodes certificates, and add sslrootcert, sslcert and sslkey",
        );
        let link = self.link.clone();
        Call::run(async move {
            let (replies, size) = (link.probe().await?.len(), link.size());
            let fact = format!("{replies} of {size} nodes reply");
            let durability = match replies == size && size >= 3 {
                true => Finding::good("durability", fact),
                false => Finding::warning(
                    "durability",
                    fact,
                    "keep three or more nodes running, see `dlock status`",
                ),
            };
            Ok(vec![durability, tls])
        })
    }
}

impl Backend for Native {
    fn durability(&self) -> Durability {
        Durability::Majority
    }

    fn channel(&self) -> Option<NonZeroU8> {
        channel_of(self.client)
    }

    fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    fn check_permissions(&self) -> Call<()> {
        // One role covers all updates, and no session has this id.
        if self.has_tls && self.is_set_up() {
            self.close_session(u64::MAX)
        } else {
            Call::ready(Ok(()))
        }
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        let lookup = Lookup::Records(names.into_iter().map(Into::into).collect());
        self.link.send(RecordRequest::Lookup(lookup), |reply| {
            let RecordReply::Records(records) = reply else { return None };
            let records = records.into_iter().map(|record| match record {
                Some((version, bytes)) => Stored::new(version, bytes.to_vec()),
                None => Stored::default(),
            });
            Some(records.collect())
        })
    }

    fn write(&self, writes: Vec<Write>, mut topics: Vec<u64>) -> Call<Option<u64>> {
        topics.extend(writes.first().and_then(|write| write.channel).map(channel_marker));
        let writes = writes.into_iter().map(|write| RecordWrite {
            name: write.name.into(),
            expected: write.expected,
            bytes: write.bytes.into(),
            holders: write.holders,
        });
        let update = Update::Write { writes: writes.collect(), topics };
        self.link.send(RecordRequest::Update(update), |reply| {
            let RecordReply::Written(version) = reply else { return None };
            Some(version)
        })
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        let lookup = Lookup::Names { after: after.into(), limit };
        self.link.send(RecordRequest::Lookup(lookup), |reply| {
            let RecordReply::Names(names) = reply else { return None };
            Some(names.iter().map(ToString::to_string).collect())
        })
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        self.open_for(Some(self.client), ttl)
    }

    fn start_timer(&self, ttl: Duration) -> Call<u64> {
        self.open_for(None, ttl)
    }

    fn renew_session(&self, id: u64, _ttl: Duration) -> Call<bool> {
        self.link.send(RecordRequest::Update(Update::Renew(id)), |reply| {
            let RecordReply::Renewed(is_open) = reply else { return None };
            Some(is_open)
        })
    }

    fn close_session(&self, id: u64) -> Call<()> {
        self.link.send(RecordRequest::Update(Update::Close(id)), link::done)
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        self.link.send(RecordRequest::Lookup(Lookup::Sessions(ids)), |reply| {
            let RecordReply::Sessions(sessions) = reply else { return None };
            let status = |(remaining, is_connected)| SessionStatus::new(remaining, is_connected);
            Some(sessions.into_iter().map(|session| session.map(status)).collect())
        })
    }
}
