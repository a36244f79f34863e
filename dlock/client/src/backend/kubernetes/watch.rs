//! Watches this client's Leases and those with topics. The uncontended locks of other clients cause no events.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt};
use tokio::time::timeout;

use super::api::failure;
use super::lease::AUDIENCE;
use super::server::Server;
use super::{records, sessions};
use crate::backend::error::{Error, ErrorKind};
use crate::backend::pool::{Connector, in_time};

/// The time after which the API server ends a watch. A watch that lasts 10 s longer has lost its connection.
const WATCH_SECONDS: u32 = 60;

type Events = futures_util::stream::BoxStream<'static, Result<WatchEvent<Lease>, Error>>;

/// Starts a watch, and returns a future that delivers notifications until the connection fails.
pub(super) async fn listen(server: Arc<Server>) -> Result<impl Future<Output = ()>, Error> {
    let leases = server.connect().await?;
    let selector =
        format!("{AUDIENCE} in ({},{},)", server.sessions.client, server.sessions.channel);
    let (page, _) = leases.list(&selector, ListParams::default().limit(1)).await?;
    let mut version = page.metadata.resource_version.unwrap_or_default();
    let api = Api::default_namespaced(leases.client);
    let mut events = watch(&api, &selector, &version).await?;
    Ok(async move {
        let limit = Duration::from_secs(u64::from(WATCH_SECONDS) + 10);
        loop {
            let started = Instant::now();
            let ended = timeout(limit, deliver(events, &mut version, &server)).await;
            // The client crate reports a proxy's empty error response as a watch without events.
            if !matches!(ended, Ok(Ok(()))) || started.elapsed() < limit / 4 {
                return;
            }
            let Ok(next) = watch(&api, &selector, &version).await else { return };
            events = next;
        }
    })
}

async fn watch(api: &Api<Lease>, selector: &str, version: &str) -> Result<Events, Error> {
    let params = WatchParams::default().labels(selector).timeout(WATCH_SECONDS);
    let events = in_time(async { api.watch(&params, version).await.map_err(failure) }).await?;
    Ok(events.map_err(failure).boxed())
}

/// Delivers events until the watch ends, and keeps the resource version at which to resume in `version`.
async fn deliver(mut events: Events, version: &mut String, server: &Server) -> Result<(), Error> {
    while let Some(event) = events.try_next().await? {
        *version = match event {
            WatchEvent::Added(lease) | WatchEvent::Modified(lease) => {
                records::topics(&lease).into_iter().for_each(|topic| server.notifier.notify(topic));
                lease.metadata.resource_version.unwrap_or_default()
            }
            // This event repeats the last state that the selector matched.
            WatchEvent::Deleted(lease) => {
                let holders = server.records.affected_by_removal(&lease).into_iter();
                holders
                    .chain(sessions::id_of(&lease.name_any()))
                    .for_each(|it| server.notifier.notify(it));
                lease.metadata.resource_version.unwrap_or_default()
            }
            WatchEvent::Bookmark(bookmark) => bookmark.metadata.resource_version,
            WatchEvent::Error(status) => {
                return Err(Error::new(ErrorKind::Unavailable, status.message));
            }
        };
    }
    Ok(())
}
