//! The commands that list, inspect and force-release locks.

use cluster::cli::{print, say, table};
use dlock::client::{LockStatus, Mode};
use dlock::reentrant::LockInfo;

use crate::program::target::{Service, Target};

const COLUMNS: [&str; 5] = ["lock", "owner", "token", "state", "value"];

pub(crate) fn list(target: &Target) -> anyhow::Result<()> {
    print(match target.existing()? {
        Service::Cluster(locks) => {
            let rows: Vec<_> = locks.list().wait()?.iter().map(cluster_row).collect();
            table(["lock", "owner", "token", "ttl", "remaining", "waiters"], &rows)
        }
        Service::Backend(client) => {
            let locks = client.list().wait()?;
            table(COLUMNS, &locks.iter().flat_map(current_rows).collect::<Vec<_>>())
        }
    })?;
    Ok(())
}

#[derive(clap::Args)]
pub(crate) struct OneLock {
    #[command(flatten)]
    target: Target,
    /// The name of the lock or election
    name: String,
}

impl OneLock {
    pub(crate) fn inspect(&self) -> anyhow::Result<()> {
        let lock = self.target.backend("inspect")?.inspect(&self.name).wait()?;
        let past = lock.history.iter().map(|past| {
            let reason = format!("{:?}", past.reason).to_lowercase();
            row([&lock.name, &past.owner, &past.token.get().to_string(), &reason, ""])
        });
        print(table(COLUMNS, &current_rows(&lock).chain(past).collect::<Vec<_>>()))?;
        Ok(())
    }

    pub(crate) fn force_release(&self) -> anyhow::Result<()> {
        let client = self.target.backend("force-release")?;
        let was_reserved = client.inspect(&self.name).wait()?.is_reserved;
        let evicted = client.force_release(&self.name).wait()?;
        if was_reserved {
            say!("ended the minimum hold time or the lock delay of {:?}", self.name)?;
        }
        if evicted.is_empty() {
            say!("{:?} has no holder", self.name)?;
        }
        for holder in evicted {
            say!("released {:?} from {:?}, token {}", self.name, holder.owner, holder.token.get())?;
        }
        Ok(())
    }
}

fn current_rows(lock: &LockStatus) -> impl Iterator<Item = [String; 5]> {
    let holders = lock.holders.iter().map(|holder| {
        let state = if holder.mode == Mode::Exclusive { "held" } else { "shared" };
        row([&lock.name, &holder.owner, &holder.token.get().to_string(), state, &holder.value])
    });
    let reservation = lock.is_reserved.then(|| row([&lock.name, "", "", "reserved", ""]));
    let waiters = lock.waiters.iter().map(|owner| row([&lock.name, owner, "", "waiting", ""]));
    holders.chain(reservation).chain(waiters)
}

/// Replaces control characters, so that another client's text cannot control the terminal.
fn row<const N: usize>(cells: [&str; N]) -> [String; N] {
    cells.map(|cell| cell.replace(char::is_control, "\u{fffd}"))
}

fn cluster_row(lock: &LockInfo) -> [String; 6] {
    let (token, waiters) = (lock.token.get().to_string(), lock.waiters.to_string());
    let (ttl, remaining) = (format!("{:?}", lock.ttl), format!("{:.1?}", lock.remaining));
    row([lock.resource.as_str(), lock.owner.as_str(), &token, &ttl, &remaining, &waiters])
}
