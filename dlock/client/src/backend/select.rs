//! Opens the backend that a URL selects.

use std::sync::Arc;
use std::time::Duration;

use super::contract::{Backend, Call};
use super::engine::Engine;
use super::error::{Error, ErrorKind};
use super::options::ConnectOptions;
use super::task;
use super::url::Url;

/// The pause between two attempts to connect.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Opens a `dlock://` URL. The crate `dlock` supplies this backend, because it needs the cluster's protocol.
pub type OpenCluster = fn(Url, ConnectOptions) -> Call<Arc<dyn Engine>>;

/// Opens the backend that `url` selects. See [`connect`](crate::connect) for the URLs and the errors.
pub fn open(url: &str) -> Call<Arc<dyn Backend>> {
    let engine = open_engine(url, ConnectOptions::new(), None);
    Call::run(async move { Ok(engine.await? as Arc<dyn Backend>) })
}

/// Like [`open`], but retries as `options` allow, and passes `dlock://` URLs to `cluster`.
pub fn open_engine(
    url: &str,
    options: ConnectOptions,
    cluster: Option<OpenCluster>,
) -> Call<Arc<dyn Engine>> {
    let (url, deadline) = (Url::parse(url), task::after(options.timeout.unwrap_or_default()));
    Call::run(async move {
        task::start_timer()?;
        // The deadline does not cancel an attempt, which the URL or a credential plugin may give more time.
        loop {
            match attempt(url.clone()?, &options, cluster).await {
                Err(error) if error.is_transient() && task::after(RETRY_DELAY) < deadline => {}
                result => return result,
            }
            task::sleep(RETRY_DELAY).await;
        }
    })
}

async fn attempt(
    url: Url,
    options: &ConnectOptions,
    cluster: Option<OpenCluster>,
) -> Result<Arc<dyn Engine>, Error> {
    let backend = backend_of(&url.scheme)?;
    if options.password.is_some() && !matches!(backend, "etcd" | "postgres" | "redis") {
        return Err(Error::invalid(format_args!("a {}: URL has no password", url.scheme)));
    }
    Ok(match backend {
        "file" => Arc::new(super::file::Files::open(url, options).await?),
        "memory" => super::memory::Memory::open(&url)?,
        "net" => {
            let message = "a dlock:// URL needs the package `dlock` with the `net` feature";
            let open = cluster.ok_or_else(|| Error::new(ErrorKind::Unsupported, message))?;
            open(url, options.clone()).await?
        }
        #[cfg(feature = "etcd")]
        "etcd" => Arc::new(super::etcd::Etcd::open(url, options).await?),
        #[cfg(feature = "kubernetes-unpinned-0_29")]
        "kubernetes" => Arc::new(super::kubernetes::Kubernetes::open(url).await?),
        #[cfg(feature = "postgres")]
        "postgres" => Arc::new(super::postgres::Postgres::open(url, options).await?),
        #[cfg(feature = "redis")]
        "redis" => Arc::new(super::redis::Redis::open(url, options).await?),
        feature => {
            let message = format!("dlock was built without the `{feature}` feature");
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
    })
}

/// Returns the backend for a URL scheme. An optional backend has the name of its feature.
fn backend_of(scheme: &str) -> Result<&'static str, Error> {
    Ok(match scheme.split_once('+').unwrap_or((scheme, "")) {
        ("dlock", "") => "net",
        ("etcd" | "etcds", "") => "etcd",
        ("file", "") => "file",
        ("kubernetes", "") => "kubernetes",
        ("memory", "") => "memory",
        // SQLAlchemy appends the name of its driver.
        ("postgres" | "postgresql", _) => "postgres",
        ("redis" | "rediss" | "valkey" | "valkeys", "" | "cluster" | "sentinel") => "redis",
        _ => {
            let expected = "dlock, etcd, etcds, file, kubernetes, memory, postgres, redis, rediss, redis+cluster or redis+sentinel";
            let message = format!("unsupported URL scheme `{scheme}`; expected {expected}");
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
    })
}
