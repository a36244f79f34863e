//! The options that select where locks are stored: a backend URL, a `dlock` cluster, or this machine.

use std::cell::OnceCell;
use std::sync::Arc;
use std::time::Duration;

use cluster::cli::{ClusterArgs, Peers, complain, span};
use dlock::Client;
use dlock::client::{Durability, Error, ErrorKind};
use dlock::reentrant::Locks;
use dlock_client::ConnectOptions;
use dlock_client::internal::Engine;

#[derive(clap::Args)]
#[command(
    mut_arg("cluster", |arg| arg.required(false).requires("nodes")),
    mut_arg("nodes", |arg| arg.required(false).requires("cluster"))
)]
pub(crate) struct Target {
    /// Backend that stores the locks: file:DIRECTORY, dlock://…, postgres://…, redis://…, etcd://… or kubernetes:.
    /// Without this option or --cluster, locks cover only this user on this machine
    #[arg(long, env = "DLOCK_URL", hide_env_values = true, conflicts_with_all = ["cluster", "nodes"])]
    url: Option<String>,
    #[command(flatten)]
    peers: Option<Peers>,
    /// Request timeout, including retries
    #[arg(long, value_name = "SPAN", default_value = "5s", value_parser = span)]
    timeout: Duration,
    #[arg(skip)]
    opened: OnceCell<Arc<dyn Engine>>,
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some(engine) = self.opened.get() {
            engine.cancel_requests().wait_for(Duration::from_secs(1));
        }
    }
}

pub(crate) enum Service {
    Cluster(Locks),
    Backend(Client),
}

impl Service {
    /// Waits until cancelled requests have left their queues.
    pub(crate) fn settle(&self) -> cluster::call::Call<()> {
        match self {
            Self::Cluster(locks) => locks.settle(),
            Self::Backend(client) => client.settle(),
        }
    }
}

impl Target {
    /// Connects in order to run a job.
    pub(crate) fn connect(&self, owner: Option<&str>) -> anyhow::Result<Service> {
        self.service(owner, true)
    }

    /// Connects without creating a directory or tables, which would belong to the wrong user.
    pub(crate) fn existing(&self) -> anyhow::Result<Service> {
        self.service(None, false)
    }

    fn service(&self, owner: Option<&str>, runs_job: bool) -> anyhow::Result<Service> {
        if let Some(peers) = self.peers.clone() {
            let caller = ClusterArgs { peers, timeout: self.timeout }.caller()?;
            let locks = Locks::new(caller, owner.unwrap_or("dlock"));
            return Ok(Service::Cluster(locks.with_timeout(self.timeout)));
        }
        let engine = self.engine(runs_job)?;
        let client = match engine.is_set_up() || runs_job {
            true => Client::new(engine).with_timeout(self.timeout),
            // An unused engine has no locks.
            false => dlock::connect("memory:").wait()?,
        };
        Ok(Service::Backend(owner.map(|owner| client.with_owner(owner)).unwrap_or(client)))
    }

    pub(crate) fn url(&self) -> &str {
        self.url.as_deref().unwrap_or("file:")
    }

    pub(crate) fn engine(&self, runs_job: bool) -> Result<Arc<dyn Engine>, Error> {
        if self.peers.is_some() {
            return Err(needs_backend("this command"));
        }
        if self.url.is_none() {
            check_default_url()?;
        }
        let mut options = ConnectOptions::new().with_timeout(self.timeout);
        (options.runs_jobs, options.creates_nothing) = (runs_job, !runs_job);
        let engine = dlock::backend::open_engine(self.url(), options).wait()?;
        if engine.durability() == Durability::Process {
            return Err(Error::invalid("memory: excludes no other process; use file: instead"));
        }
        Ok(Arc::clone(self.opened.get_or_init(|| engine)))
    }

    /// Connects to a backend, for a `feature` that `Locks` lacks.
    pub(crate) fn backend(&self, feature: &str) -> anyhow::Result<Client> {
        match self.existing()? {
            Service::Cluster(_) => Err(needs_backend(feature).into()),
            Service::Backend(client) => Ok(client),
        }
    }
}

pub(crate) fn needs_backend(feature: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format_args!("--nodes does not support {feature}; use --url dlock://NODES/CLUSTER"),
    )
}

fn check_default_url() -> Result<(), Error> {
    // An empty variable usually comes from a missing secret. A local lock would then let every machine run the job.
    for name in ["DLOCK_URL", "COORD_CLUSTER", "COORD_NODES"] {
        if std::env::var_os(name).is_some() {
            return Err(Error::new(ErrorKind::Invalid, format_args!("{name} is set but empty")));
        }
    }
    complain!("dlock: without --url, a lock covers only this machine and this user");
    Ok(())
}
