//! The client commands: `status`, `get`, `put`, `del` and `keys`.

use std::time::Duration;

use cluster::AVAILABLE_PERCENT;
use cluster::call::Caller;
use cluster::cli::status::{self, NodeStatus};
use cluster::cli::{ClusterArgs, Exit, Unhealthy, complain, print, say, span, table};
use quorum::protocol::Reply;
use quorum::{
    Condition, Context, Error, Key, Keyspace, Level, Replica, Request, Siblings, Store, StoreError,
    Value,
};

use crate::program::consistency::at;
use crate::program::keyspace::KeyspaceArg;

/// Returns the exit code for `error`.
pub(crate) fn exit(error: &anyhow::Error) -> Exit {
    if error.is::<Undecided>() {
        return Exit::Unknown;
    }
    let exit = match error.downcast_ref() {
        Some(StoreError::Refused(error)) => match error {
            Error::Unavailable { .. } | Error::TimedOut { .. } | Error::Overloaded { .. } => {
                Exit::Unavailable
            }
            Error::Unknown { .. } => Exit::Unknown,
            Error::InvalidQuorum { .. } | Error::TooLarge { .. } => Exit::Usage,
        },
        Some(StoreError::NoAnswer(error)) => Exit::of_call(error),
        Some(StoreError::Mismatch) => Exit::Unknown,
        None => Exit::of(error.as_ref()),
    };
    // These codes promise that nothing was done.
    match exit {
        Exit::Usage if error.is::<Incomplete>() => Exit::No,
        Exit::Unavailable if error.is::<Incomplete>() => Exit::Unknown,
        exit => exit,
    }
}

pub(crate) fn store(cluster: &ClusterArgs) -> anyhow::Result<Store> {
    Ok(Store::new(cluster.caller()?, cluster.timeout))
}

/// Like [`store`], but waits until the client has discovered the nodes that `--nodes` omits.
pub(crate) fn store_of_all_nodes(cluster: &ClusterArgs) -> anyhow::Result<Store> {
    let remote = cluster.connect()?;
    remote.nodes(cluster.timeout);
    Ok(Store::new(Caller::over(remote), cluster.timeout))
}

/// The arguments that identify a key: a keyspace and a name.
#[derive(clap::Args)]
struct Named {
    #[command(flatten)]
    keyspace: KeyspaceArg,
    /// The name of the key
    key: String,
}

impl Named {
    fn key(&self) -> Key {
        self.keyspace.or_register().key(&self.key)
    }
}

/// Returns the values in the result of a read of `key`. Only a key with siblings can have more than one value.
pub(crate) fn values(key: &Key, read: Option<Value>) -> Result<Vec<Value>, StoreError> {
    match read {
        Some(state) if key.has_siblings() => {
            Siblings::try_from(&state).map(|it| it.values).map_err(|_| StoreError::Mismatch)
        }
        value => Ok(Vec::from_iter(value)),
    }
}

fn write(cluster: &ClusterArgs, request: Request) -> anyhow::Result<()> {
    match store(cluster)?.ask(request).wait()? {
        Reply::Written { version, guarantee } => say!("{version:?}, {guarantee:?}")?,
        Reply::Value { .. } => anyhow::bail!("not written: the key already has a value"),
        Reply::Status(_) => return Err(StoreError::Mismatch.into()),
    }
    Ok(())
}

#[derive(clap::Args)]
pub(crate) struct Status {
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl Status {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let remote = self.cluster.connect::<Replica>()?;
        let store = Store::new(Caller::over(remote.clone()), self.cluster.timeout);
        let nodes = status::ask_each(&remote, self.cluster.timeout, |id| store.status(id));
        let (mut health, mut rows, mut best) = (Vec::new(), Vec::new(), 0);
        for node @ NodeStatus { id, address, reply, gauges, .. } in &nodes {
            health.push(reply.as_ref().map(|_| true).map_err(|error| exit(&error.clone().into())));
            let [says, keys, hints, sees] = match reply {
                Ok(status) => {
                    let live = status.live.iter().filter(|(_, live)| *live);
                    let live: Vec<_> = live.map(|(node, _)| node.to_string()).collect();
                    // A node of an earlier release has no such gauge.
                    let percent =
                        gauges.as_ref().map_or(0, |_| node.gauge(AVAILABLE_PERCENT).unwrap_or(100));
                    best = best.max(percent);
                    let guarantee = format!("{:?}", status.guarantee).to_lowercase();
                    let says = match percent {
                        _ if !status.is_whole() => "nothing yet: its disk was empty".to_owned(),
                        0 => "nothing: no quorum".to_owned(),
                        100 => guarantee,
                        _ => format!("no quorum for {} % of the keys", 100 - percent),
                    };
                    [says, status.keys.to_string(), status.hints.to_string(), live.join(" ")]
                }
                Err(error) => [error.to_string(), String::new(), String::new(), String::new()],
            };
            rows.push([id.to_string(), address.to_string(), says, keys, hints, sees]);
        }
        let head = ["node", "address", "promises", "keys", "hints", "believes live"];
        print(table(head, &rows))?;
        status::warn_of_problems(&nodes);
        Unhealthy::check(&health)?;
        anyhow::ensure!(best == 100, "no node has a quorum for all keys");
        Ok(())
    }
}

/// Print the value of a key and the consistency guarantee of the read.
///
/// The value is written to standard output unchanged, followed by a newline. Each sibling is printed on its own line.
/// The version and the guarantee are written to standard error. The exit code is 1 if the key has no value. Other
/// non-zero codes mean that the key could not be read.
#[derive(clap::Args)]
pub(crate) struct Get {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The number of replicas that must reply, or the name of a consistency level. Defaults to the store's R
    #[arg(long, value_name = "R")]
    quorum: Option<Level>,
    #[command(flatten)]
    named: Named,
}

impl Get {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let key = self.named.key();
        let request = at(Request::get(key.clone()), self.quorum);
        let Reply::Value { value, version, guarantee } =
            store(&self.cluster)?.ask(request).wait()?
        else {
            return Err(StoreError::Mismatch.into());
        };
        let values = values(&key, value)?;
        anyhow::ensure!(!values.is_empty(), "{} has no value", self.named.key);
        for value in values {
            // Always append a newline. It ends the line in a terminal, and `$(…)` strips it in a script.
            print([value.as_bytes(), b"\n"].concat())?;
        }
        complain!("{version:?}, {guarantee:?}");
        Ok(())
    }
}

#[derive(clap::Args)]
pub(crate) struct Put {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The number of replicas that must store the write durably, or the name of a consistency level. Defaults to the
    /// store's W
    #[arg(long, value_name = "W")]
    quorum: Option<Level>,
    /// The time to live of the key. By default the key never expires
    #[arg(long, value_name = "SPAN", value_parser = span)]
    expires_in: Option<Duration>,
    /// Write only if the key has no value. Implies `--keyspace cell`
    #[arg(long)]
    if_absent: bool,
    /// Replace the existing siblings instead of adding another sibling. Implies `--keyspace siblings`
    #[arg(long, conflicts_with = "if_absent")]
    replace: bool,
    #[command(flatten)]
    named: Named,
    /// The value to write
    value: String,
}

impl Put {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let options = [
            (self.if_absent, "--if-absent", Keyspace::Cell),
            (self.replace, "--replace", Keyspace::Siblings),
        ];
        for (_, option, own) in options.into_iter().filter(|(is_given, ..)| *is_given) {
            if let Some(other) = self.named.keyspace.named().filter(|&named| named != own) {
                let text = format!("{option} with keyspace {other}, expected keyspace {own}\n");
                clap::Error::raw(clap::error::ErrorKind::ArgumentConflict, text).exit();
            }
        }
        let request = match self.replace {
            true => Request::replace(&self.named.key, self.value.as_str(), Context::all()),
            false => Request::put(self.named.key(), self.value.as_str()),
        };
        let mut request = at(request, self.quorum);
        if let Some(span) = self.expires_in {
            request = request.expiring(span);
        }
        if self.if_absent {
            request = request.only_if(Condition::Absent);
        }
        write(&self.cluster, request)
    }
}

#[derive(clap::Args)]
pub(crate) struct Del {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The number of replicas that must store the deletion durably, or the name of a consistency level. Defaults to the
    /// store's W
    #[arg(long, value_name = "W")]
    quorum: Option<Level>,
    #[command(flatten)]
    named: Named,
}

impl Del {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        write(&self.cluster, at(Request::delete(self.named.key()), self.quorum))
    }
}

#[derive(clap::Args)]
pub(crate) struct Keys {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    keyspace: KeyspaceArg,
    /// List only the keys that start with this prefix
    #[arg(default_value = "")]
    prefix: String,
}

impl Keys {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (store, mut after) = (store(&self.cluster)?, None);
        let prefix = self.keyspace.or_register().key(&self.prefix);
        loop {
            let page = store.keys(prefix.clone(), after).wait()?;
            let lines = page.keys.iter().map(|key| format!("{}\n", key.name()));
            print(lines.collect::<String>())?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

/// The error returned when the outcome of a layout change is unknown.
#[derive(Debug, thiserror::Error)]
#[error("the change may still take effect: run the command again, or check with `quorum layout`")]
pub(crate) struct Undecided;

/// The context of an error that has stopped a restore, with its progress. Keys beyond that may have been written too.
#[derive(Debug, thiserror::Error)]
#[error("the restore stopped: {0}")]
pub(crate) struct Incomplete(pub(crate) String);
