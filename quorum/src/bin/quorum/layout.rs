//! Which nodes hold the data.

use std::thread;
use std::time::Duration;

use cluster::NodeId;
use cluster::cli::{ClusterArgs, complain, node, print, table};
use quorum::{LayoutStatus, Reply, Request, Store, StoreError};

use crate::ask;

/// How often it is told how far a change is.
const TOLD_EVERY: Duration = Duration::from_secs(1);

/// Show which nodes hold the data, or have others hold it while the store serves.
///
/// All nodes must have been started with each other in their `--nodes`, the new ones with empty directories. The command
/// ends when the data has moved. If it is stopped, the change goes on.
#[derive(clap::Args)]
pub(crate) struct Layout {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Change nothing, and show how much each node would hold
    #[arg(long, requires = "holders")]
    preview: bool,
    /// The nodes that are to hold the data, and no others: `1,2,4`. A weight gives a node more or less of it: `1,2,4=150`. That is
    /// 100 at first, and stays until it is given again
    #[arg(value_name = "ID[=WEIGHT],…", value_delimiter = ',', value_parser = holder)]
    holders: Vec<(NodeId, Option<u32>)>,
}

/// A node, and its weight if one is given.
fn holder(text: &str) -> Result<(NodeId, Option<u32>), String> {
    let Some((id, weight)) = text.split_once('=') else { return Ok((node(text)?, None)) };
    let max = quorum::Layout::WEIGHT_MAX;
    let parsed = weight.trim().parse().ok().filter(|weight| (1..=max).contains(weight));
    let weight = parsed.ok_or_else(|| format!("{weight:?} is no weight, expected 1 to {max}"))?;
    Ok((node(id)?, Some(weight)))
}

impl Layout {
    fn ask(&self, store: &Store) -> Result<LayoutStatus, StoreError> {
        let change = Some(self.holders.iter().map(|&(node, _)| node).collect());
        let weights = self.holders.iter().filter_map(|&(node, it)| Some((node, it?))).collect();
        match store.ask(Request::Layout { change, weights, is_preview: self.preview }).wait()? {
            Reply::Value { value: Some(value), .. } => LayoutStatus::try_from(&value).ok(),
            _ => None,
        }
        .ok_or(StoreError::Mismatch)
    }

    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let store = ask::store(&self.cluster)?;
        if self.holders.is_empty() {
            return show(&store.layout().wait()?);
        }
        if self.preview {
            return show(&accepted(self.ask(&store)?)?);
        }
        let mut status = match self.ask(&store) {
            Ok(status) => accepted(status)?,
            // It goes on, however long it takes.
            Err(error) if !error.is_without_effect() => store.layout().wait()?,
            Err(error) => return Err(error.into()),
        };
        while status.is_changing {
            let waits_for: Vec<_> = status.waits_for.iter().map(ToString::to_string).collect();
            complain!("data is moving to {}", waits_for.join(", "));
            thread::sleep(TOLD_EVERY);
            status = store.layout().wait()?;
        }
        show(&status)?;
        let is_there = |&(node, weight): &(NodeId, Option<u32>)| {
            let holder = status.nodes.iter().find(|holder| holder.node == node);
            holder.is_some_and(|holder| weight.is_none_or(|weight| weight == holder.weight))
        };
        let is_done = status.nodes.len() == self.holders.len() && self.holders.iter().all(is_there);
        anyhow::ensure!(is_done, "nothing was changed in time: try again");
        Ok(())
    }
}

fn accepted(status: LayoutStatus) -> anyhow::Result<LayoutStatus> {
    match status.refused {
        Some(why) => anyhow::bail!("nothing was changed: {why}"),
        None => Ok(status),
    }
}

fn show(status: &LayoutStatus) -> anyhow::Result<()> {
    let percent = |part: f64| format!("{:.0} %", 100.0 * part);
    let rows = status.nodes.iter().map(|holder| {
        let will_hold = holder.will_hold.map(percent).unwrap_or_default();
        let fetches = holder.will_hold.map(|_| percent(holder.fetches)).unwrap_or_default();
        [
            holder.node.to_string(),
            holder.weight.to_string(),
            percent(holder.holds),
            will_hold,
            fetches,
        ]
    });
    let rows: Vec<_> = rows.collect();
    let has_next = status.nodes.iter().any(|holder| holder.will_hold.is_some());
    let [will_hold, fetches] = if has_next { ["will hold", "fetches"] } else { ["", ""] };
    Ok(print(table(["node", "weight", "holds of all keys", will_hold, fetches], &rows))?)
}
