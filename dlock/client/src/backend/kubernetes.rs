//! The `kubernetes:` backend, which stores each record and each session in a `coordination.k8s.io` Lease.
//!
//! The API server does not expire Leases. Any client deletes an expired session, on condition that it has not changed.
//! Expiry is measured on the API server's clock, as `lease::Observed` describes.

mod api;
mod config;
mod lease;
mod records;
mod server;
mod sessions;
mod watch;

use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
use super::engine::{Engine, Finding};
use super::error::{Error, ErrorKind};
use super::multiplexed::Multiplexed;
use super::notifier::Notifier;
use super::pool::{Background, Pool, on_runtime, subscribe};
use super::url::Url;
use api::Leases;
use server::Server;

/// The number of concurrent requests in each pool.
const CONCURRENCY: usize = 16;

pub(super) struct Kubernetes {
    server: Arc<Server>,
    /// The number of sessions and timers that this client has opened.
    opened: AtomicUsize,
    writes: Arc<Pool<Multiplexed<Server>>>,
    /// The pool for reads and renewals, so that they do not queue behind writes.
    reads: Arc<Pool<Multiplexed<Server>>>,
    _subscription: Background,
}

impl Kubernetes {
    pub(super) async fn open(url: Url) -> Result<Self, Error> {
        let server = Arc::new(on_runtime(Server::new(url)).await?);
        let (shared, notifier) = (Multiplexed::new(&server), server.notifier.clone());
        let [writes, reads] = [(); 2].map(|()| Pool::new(&shared, &notifier, CONCURRENCY));
        let subscription = subscribe(Arc::clone(&server), notifier, watch::listen).await?;
        let backend = Self { server, opened: 0.into(), writes, reads, _subscription: subscription };
        backend.clean_up().await;
        Ok(backend)
    }

    /// Deletes some abandoned sessions. After a failure, a later cleanup deletes them.
    fn clean_up(&self) -> impl Future<Output = ()> + use<> {
        let call =
            self.writes.run(|leases| async move { sessions::delete_abandoned(&leases).await });
        async move { drop(call.await) }
    }

    /// Runs `request` for all `items` concurrently. Each request has its own timeout.
    fn for_each<I, T, F>(
        &self,
        items: impl IntoIterator<Item = I>,
        request: impl FnOnce(Arc<Leases>, I) -> F + Clone + Send + 'static,
    ) -> Call<Vec<T>>
    where
        I: Send + 'static,
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let start = |item| {
            let request = request.clone();
            self.reads.run(|leases| request(leases, item))
        };
        let calls: Vec<_> = items.into_iter().map(start).collect();
        Call::run(async move {
            let mut results = Vec::with_capacity(calls.len());
            for call in calls {
                results.push(call.await?);
            }
            Ok(results)
        })
    }
}

impl Engine for Kubernetes {
    fn diagnose(&self) -> Call<Vec<Finding>> {
        let config = &self.server.config;
        let is_verified = (config.cluster_url.scheme_str() == Some("https"))
            .then_some(!config.accept_invalid_certs);
        Call::ready(Ok(vec![
            Finding::good(
                "durability",
                format_args!(
                    "the API server stores the locks in the namespace {}",
                    config.default_namespace
                ),
            ),
            Finding::of_tls(
                is_verified,
                "use an https:// server with its certificate-authority in the kubeconfig",
            ),
        ]))
    }
}

impl Backend for Kubernetes {
    fn durability(&self) -> Durability {
        Durability::Majority
    }

    fn channel(&self) -> Option<NonZeroU8> {
        Some(self.server.sessions.channel)
    }

    fn notifier(&self) -> &Notifier {
        &self.server.notifier
    }

    /// A watch resumes without a gap, so polling covers only clients that send no notification.
    fn queue_poll_interval(&self) -> Duration {
        Duration::from_secs(30)
    }

    fn check_permissions(&self) -> Call<()> {
        self.reads.run(|leases| async move { sessions::check_permissions(&leases).await })
    }

    fn supports_transactions(&self) -> bool {
        false
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        let records = Arc::clone(&self.server.records);
        self.for_each(names, |leases, name| async move { records.read(&leases, &name).await })
    }

    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        let Ok([write]) = <[Write; 1]>::try_from(writes) else {
            let message = "Kubernetes cannot change several Leases atomically";
            return Call::ready(Err(Error::new(ErrorKind::Unsupported, message)));
        };
        let records = Arc::clone(&self.server.records);
        self.writes.run(|leases| async move { records.write(&leases, &write, &topics).await })
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        let pool = Arc::clone(&self.reads);
        // The API server sorts by the names of the Leases, so every call reads all of them.
        Call::run(async move {
            let (mut names, mut cursor) = (Vec::new(), None);
            loop {
                let page = pool.run(|leases| async move { records::names(&leases, cursor).await });
                let (page, next) = page.await?;
                names.extend(page.into_iter().filter(|name| *name > after));
                names.sort_unstable();
                names.truncate(limit);
                cursor = next;
                if cursor.is_none() {
                    return Ok(names);
                }
            }
        })
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        if (self.opened.fetch_add(1, Ordering::Relaxed) + 1)
            .is_multiple_of(sessions::CLEANUP_INTERVAL)
        {
            calls::spawn(self.clean_up());
        }
        let sessions = Arc::clone(&self.server.sessions);
        self.reads.run(move |leases| async move { sessions.open(&leases, ttl).await })
    }

    fn renew_session(&self, id: u64, _ttl: Duration) -> Call<bool> {
        self.reads.run(move |leases| async move { sessions::renew(&leases, id).await })
    }

    fn renew_holds(&self, session: u64, mut names: Vec<String>) -> Call<()> {
        names.retain(|name| records::is_lease_name(name));
        let records = Arc::clone(&self.server.records);
        let renewed = self.for_each(names, move |leases, name| async move {
            records.renew(&leases, &name, session).await
        });
        Call::run(async move { renewed.await.map(drop) })
    }

    fn close_session(&self, id: u64) -> Call<()> {
        self.reads.run(move |leases| async move { sessions::close(&leases, id).await })
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        self.for_each(ids, |leases, id| async move { sessions::status(&leases, id).await })
    }
}
