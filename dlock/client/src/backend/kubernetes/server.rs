//! Creates the HTTP client, and replaces it when its connections or its credentials fail.

use std::fmt;
use std::sync::Arc;

use kube::{Client, Config};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::api::{Leases, PLUGIN_TIMEOUT, failure};
use super::config;
use super::records::Records;
use super::sessions::Sessions;
use crate::backend::error::{Error, ErrorKind};
use crate::backend::notifier::Notifier;
use crate::backend::pool::Connector;
use crate::backend::tls;
use crate::backend::url::Url;

pub(super) struct Server {
    pub(super) notifier: Notifier,
    pub(super) config: Config,
    pub(super) records: Arc<Records>,
    pub(super) sessions: Arc<Sessions>,
    url: Url,
    latest: Mutex<Option<Leases>>,
}

impl Server {
    pub(super) async fn new(url: Url) -> Result<Self, Error> {
        tls::install_provider();
        let config = config::load(url.clone()).await?;
        let sessions = Arc::new(Sessions::new());
        let records = Arc::new(Records::new(&sessions));
        Ok(Self {
            notifier: Notifier::default(),
            config,
            records,
            sessions,
            url,
            latest: Mutex::default(),
        })
    }

    /// Reads renewed credentials. The server and the namespace never change, even if the current context has.
    async fn reload(&self) -> Config {
        match config::load(self.url.clone()).await {
            Ok(mut config) if config.cluster_url == self.config.cluster_url => {
                config.default_namespace.clone_from(&self.config.default_namespace);
                config
            }
            _ => self.config.clone(),
        }
    }
}

impl Connector for Server {
    type Connection = Leases;

    async fn connect(&self) -> Result<Leases, Error> {
        let mut latest = self.latest.lock().await;
        let config = match &*latest {
            // A new client runs the plugin three times, which can outlast a lease. The old one also opens new connections.
            Some(leases) if self.config.auth_info.exec.is_some() && !leases.is_refused() => {
                return Ok(leases.clone());
            }
            Some(_) => self.reload().await,
            None => self.config.clone(),
        };
        let has_plugin = config.auth_info.exec.is_some();
        // A credential plugin must not block the renewals of other clients.
        let client = tokio::task::spawn_blocking(|| Client::try_from(config).map_err(failure));
        let client = timeout(PLUGIN_TIMEOUT, client).await.map_err(|_| {
            Error::new(ErrorKind::Unavailable, "the credential plugin did not finish in time")
        })?;
        let client = client.map_err(|panic| Error::new(ErrorKind::Engine, panic))??;
        Ok(latest.insert(Leases::new(client, has_plugin)).clone())
    }

    fn is_current(&self, leases: &Leases) -> bool {
        !leases.is_refused()
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = &self.config.cluster_url;
        let (host, port) = (url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
        write!(f, "Kubernetes at {host}:{port}")
    }
}
