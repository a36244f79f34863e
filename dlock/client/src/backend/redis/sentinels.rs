//! Asks Sentinels for the address of the primary.
//!
//! A deposed primary accepts writes until a Sentinel reconfigures it, so the client keeps asking while it is connected.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::RedisConnectionInfo;

use super::connection::Connection;
use super::settings::{Settings, Topology};
use crate::backend::dialer::Address;
use crate::backend::error::{Error, ErrorKind};
use crate::backend::task::locked;

/// The time for which a refresh waits for more replies than a majority.
const STRAGGLERS: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Sentinels {
    idle: Mutex<Vec<Connection>>,
    /// The number of the latest failover, with the primary that it chose.
    known: Mutex<Option<(u64, Address)>>,
}

impl Sentinels {
    /// Returns the last known primary, or `None` if the URL names no Sentinels.
    pub(super) fn primary(&self) -> Option<Address> {
        locked(&self.known).clone().map(|(_, address)| address)
    }

    /// Adopts the newest configuration among a majority of the Sentinels, or among all that reply.
    pub(super) async fn refresh(&self, settings: &Settings) -> Result<(), Error> {
        let Topology::Sentinel { name, login } = &settings.topology else { return Ok(()) };
        let ask = |it| settings.dialer.dial(vec![self.ask(it, settings, name, login)]);
        let mut requests = FuturesUnordered::from_iter(settings.addresses.iter().map(ask));
        let (mut answers, mut failure) = (Vec::new(), None);
        while 2 * answers.len() <= settings.addresses.len() {
            match requests.next().await {
                Some(Ok(answer)) => answers.push(answer),
                Some(Err(error)) => {
                    failure = failure.filter(|it: &Error| !it.is_transient()).or(Some(error));
                }
                // A minority may have missed a failover.
                None => {
                    answers.extend(locked(&self.known).clone());
                    break;
                }
            }
        }
        let newest = answers.into_iter().max_by_key(|(epoch, _)| *epoch);
        *locked(&self.known) = Some(newest.ok_or_else(|| failure.unwrap_or_else(Error::timeout))?);
        // Let the other requests finish, so that their connections stay open.
        let _ = tokio::time::timeout(STRAGGLERS, requests.count()).await;
        Ok(())
    }

    async fn ask(
        &self,
        sentinel: &Address,
        settings: &Settings,
        name: &str,
        login: &RedisConnectionInfo,
    ) -> Result<(u64, Address), Error> {
        let answer = async {
            let idle = locked(&self.idle).extract_if(.., |it| it.address == *sentinel).next();
            let connection = match idle {
                Some(connection) => connection,
                None => Connection::open(sentinel.clone(), settings.tls.as_ref(), login).await?,
            };
            // During a failover, only the second reply has the new address.
            let state: HashMap<String, String> =
                connection.query(("SENTINEL", "MASTER", name)).await?;
            let (host, port) =
                connection.query(("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)).await?;
            locked(&self.idle).push(connection);
            let epoch = state.get("config-epoch").and_then(|epoch| epoch.parse().ok());
            Ok((
                epoch.ok_or_else(|| Error::new(ErrorKind::Engine, "the reply has no epoch"))?,
                Address { host, port },
            ))
        };
        answer.await.map_err(|error: Error| {
            let error =
                error.if_denied("the Sentinels' own password is the parameter sentinel_password");
            Error::new(
                error.kind(),
                format_args!("Sentinel at {sentinel}, asked for {name:?}: {error}"),
            )
        })
    }
}
