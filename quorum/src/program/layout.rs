//! The `layout` command, which shows or changes the set of nodes that hold the data.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use cluster::call::Caller;
use cluster::cli::{ClusterArgs, complain, node, print, table};
use cluster::{InvalidConfig, NodeId};
use quorum::admin::LayoutStatus;
use quorum::{Answer, Error, Replica, Request, Response, Store, StoreError};

use crate::layout::{NEEDS_ALL, TRY_AGAIN, list};
use crate::program::client_commands::{self, Undecided};

/// The interval between progress reports during a layout change.
const TOLD_EVERY: Duration = Duration::from_secs(1);
/// The interval at which the command looks for nodes that may hold up a layout change.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The time that the command waits for the other nodes to confirm a layout.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// A list of nodes, each with an optional weight.
type Holders = [(NodeId, Option<u32>)];

/// Show which nodes hold the data, or move the data to other nodes while the store is running.
///
/// Add new machines with `run --join` or `members add` first. New nodes must start with empty data
/// directories. The command exits when the data has moved. Interrupting the command does not stop the change. To abort
/// a change, use `--abort`, or list the nodes that held the data before the change.
#[derive(clap::Args)]
pub(crate) struct Layout {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Show how much data each node would hold, without changing anything
    #[arg(long, requires = "holders")]
    preview: bool,
    /// Abort the change in progress, and keep the data where it was. The joining nodes may be down
    #[arg(long, conflicts_with = "holders")]
    abort: bool,
    /// The complete list of nodes that should hold the data, such as `1,2,4`. An optional weight changes a node's
    /// share: `1,2,4=150`. The initial weight is 100, and a node keeps its weight until a new weight is given
    #[arg(value_name = "ID[=WEIGHT],…", value_delimiter = ',', value_parser = holder)]
    holders: Vec<(NodeId, Option<u32>)>,
}

/// Parses a node id with an optional weight, in the form `ID[=WEIGHT]`.
fn holder(text: &str) -> Result<(NodeId, Option<u32>), String> {
    let Some((id, weight)) = text.split_once('=') else { return Ok((node(text)?, None)) };
    let max = quorum::admin::Layout::WEIGHT_MAX;
    let parsed = weight.trim().parse().ok().filter(|weight| (1..=max).contains(weight));
    let weight = parsed.ok_or_else(|| format!("invalid weight {weight:?}, expected 1 to {max}"))?;
    Ok((node(id)?, Some(weight)))
}

impl Layout {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let mut listed = BTreeSet::new();
        if let Some((node, _)) = self.holders.iter().find(|it| !listed.insert(it.0)) {
            return Err(
                InvalidConfig::new("layout", format!("{node} twice"), "each node once").into()
            );
        }
        let store = client_commands::store(&self.cluster)?;
        let is_transient = |error: &anyhow::Error| {
            [TRY_AGAIN, NEEDS_ALL].iter().any(|end| error.to_string().ends_with(end))
        };
        if self.abort {
            return self.cluster.retry(|| abort(&self.cluster, &store), is_transient);
        }
        match self.holders[..] {
            [] => show(&store.layout().wait()?),
            _ if self.preview => {
                check_agreement(&self.cluster, &self.holders)?;
                show(&accepted(request(&store, &self.holders, true)?)?)
            }
            _ => self.cluster.retry(|| change(&self.cluster, &store, &self.holders), is_transient),
        }
    }
}

fn proposal(holders: &Holders, is_preview: bool) -> Request {
    let change = Some(holders.iter().map(|&(node, _)| node).collect());
    let weights = holders.iter().filter_map(|&(node, it)| Some((node, it?))).collect();
    Request::Layout { change, weights, is_preview }
}

fn request(store: &Store, holders: &Holders, is_preview: bool) -> Result<LayoutStatus, StoreError> {
    match store.call(proposal(holders, is_preview)).wait()? {
        Answer::Layout(status) | Answer::LayoutRefused(status) => Ok(status),
        _ => Err(StoreError::Mismatch),
    }
}

/// Returns whether `holders` hold the data, or will when the change in progress completes.
fn leads_to(status: &LayoutStatus, holders: &Holders) -> bool {
    let future = || status.nodes.iter().filter(|it| it.will_hold.is_none_or(|share| share > 0.0));
    let is_among = |&(node, weight): &(NodeId, Option<u32>)| {
        future().any(|it| it.node == node && weight.is_none_or(|weight| weight == it.weight))
    };
    future().count() == holders.len() && holders.iter().all(is_among)
}

/// Aborts the change in progress by requesting the current layout.
fn abort(cluster: &ClusterArgs, store: &Store) -> anyhow::Result<()> {
    let status = store.layout().wait()?;
    confirm(cluster, &status)?;
    anyhow::ensure!(status.is_changing, "no change is in progress");
    let current = status.nodes.iter().filter(|holder| holder.holds > 0.0);
    let holders: Vec<_> = current.map(|holder| (holder.node, None)).collect();
    match request(store, &holders, false) {
        Ok(LayoutStatus { refused: Some(why), .. }) => anyhow::bail!("not aborted: {why}"),
        Ok(after) if after.number > status.number => show(&after),
        Ok(_) => anyhow::bail!("not aborted: the node does not know of the change yet; try again"),
        Err(error) if error.is_without_effect() => Err(explain(cluster, error)),
        Err(error) => Err(error).context(Undecided),
    }
}

/// Moves the data to `holders`, and waits until the change is complete.
fn change(cluster: &ClusterArgs, store: &Store, holders: &Holders) -> anyhow::Result<()> {
    check_agreement(cluster, holders)?;
    let (mut status, unknown) = match request(store, holders, false) {
        // An earlier command has already started the same change.
        Ok(status) if status.is_changing && leads_to(&status, holders) => (status, None),
        Ok(status) => (accepted(status)?, None),
        // The request may have started a change that takes longer than the timeout.
        Err(error) if !error.is_without_effect() => match store.layout().wait() {
            Ok(status) => (status, Some(error)),
            Err(_) => return Err(error).context(Undecided),
        },
        Err(error) => return Err(explain(cluster, error)),
    };
    let has_begun = status.is_changing && leads_to(&status, holders);
    let mut checked = platform::now();
    while status.is_changing && leads_to(&status, holders) {
        let waits_for: Vec<_> = status.waits_for.iter().map(ToString::to_string).collect();
        complain!("data is moving to {}", waits_for.join(", "));
        if platform::since(checked) > CHECK_EVERY {
            report_silent_nodes(cluster);
            checked = platform::now();
        }
        platform::thread::sleep(TOLD_EVERY);
        status = store.layout().wait().context(Undecided)?;
    }
    confirm(cluster, &status)?;
    show(&status)?;
    match unknown {
        _ if !status.is_changing && leads_to(&status, holders) => Ok(()),
        Some(error) if !has_begun => Err(error).context(Undecided),
        Some(_) | None => anyhow::bail!("the change was aborted"),
    }
}

/// Returns the nodes that do not reply.
fn silent_nodes(cluster: &ClusterArgs) -> Vec<NodeId> {
    let replies = ask_each(cluster, None, &Request::layout(None), CONFIRM_TIMEOUT);
    replies.into_iter().flatten().filter(|it| it.1.is_err()).map(|it| it.0).collect()
}

/// Adds the silent nodes to the `error` of a request that has not reached the majority that decides on layouts.
fn explain(cluster: &ClusterArgs, error: StoreError) -> anyhow::Error {
    let silent = match error {
        StoreError::Refused(Error::Unavailable { .. } | Error::TimedOut { .. }) => {
            silent_nodes(cluster)
        }
        _ => Vec::new(),
    };
    match silent[..] {
        [] => error.into(),
        _ => anyhow::Error::new(error).context(format!(
            "the layout cannot change, because these nodes do not reply: {}; start or replace them",
            list(&silent)
        )),
    }
}

fn report_silent_nodes(cluster: &ClusterArgs) {
    for node in silent_nodes(cluster) {
        complain!(
            "{node} does not reply, and the change may need it: start or replace it, or use `layout --abort`"
        );
    }
}

/// Checks that the nodes that reply would give `holders` the same shares. Each node takes the zones from its own options.
fn check_agreement(cluster: &ClusterArgs, holders: &Holders) -> anyhow::Result<()> {
    let previews = ask_each(cluster, None, &proposal(holders, true), CONFIRM_TIMEOUT)?;
    let previews = previews.iter().filter_map(|(id, it)| Some((id, it.as_ref().ok()?)));
    let previews = Vec::from_iter(previews.filter(|it| it.1.refused.is_none()));
    let shares = |it: &LayoutStatus| Vec::from_iter(it.nodes.iter().map(|it| it.will_hold));
    for ((one, first), (other, second)) in previews.iter().zip(previews.iter().skip(1)) {
        anyhow::ensure!(
            first.number != second.number || shares(first) == shares(second),
            "nothing was changed: {one} and {other} place the nodes in different datacentres or zones: restart the \
             nodes with the same `--datacentre` options"
        );
    }
    Ok(())
}

/// Checks that the node that has reported no change in `status` has not missed one.
fn confirm(cluster: &ClusterArgs, status: &LayoutStatus) -> anyhow::Result<()> {
    let is_later = |it: &LayoutStatus| (it.number, it.is_changing) > (status.number, false);
    if !status.is_changing
        && survey(cluster, None, CONFIRM_TIMEOUT).context(Undecided)?.0.iter().any(is_later)
    {
        anyhow::bail!("another node knows a later layout{TRY_AGAIN}");
    }
    Ok(())
}

/// Asks each node other than `except` for its layout. Returns the layouts and the errors.
pub(crate) fn survey(
    cluster: &ClusterArgs,
    except: Option<NodeId>,
    timeout: Duration,
) -> anyhow::Result<(Vec<LayoutStatus>, Vec<StoreError>)> {
    let (mut layouts, mut errors) = (Vec::new(), Vec::new());
    for (_, reply) in ask_each(cluster, except, &Request::layout(None), timeout)? {
        match reply {
            Ok(layout) => layouts.push(layout),
            Err(error) => errors.push(error),
        }
    }
    Ok((layouts, errors))
}

/// Sends the layout request `request` to each node other than `except`.
fn ask_each(
    cluster: &ClusterArgs,
    except: Option<NodeId>,
    request: &Request,
    timeout: Duration,
) -> anyhow::Result<Vec<(NodeId, Result<LayoutStatus, StoreError>)>> {
    let remote = cluster.connect::<Replica>()?;
    let others = remote.nodes(timeout).into_iter().filter(|(id, _)| Some(*id) != except);
    let caller = Caller::over(remote);
    let calls =
        Vec::from_iter(others.map(|(id, _)| (id, caller.call(id, request.clone(), timeout))));
    let decode = |response: Response| match Answer::decode(
        request,
        response.map_err(StoreError::Refused)?,
    ) {
        Some(Answer::Layout(layout)) => Ok(layout),
        _ => Err(StoreError::Mismatch),
    };
    let replies =
        calls.into_iter().map(|(id, call)| (id, call.wait().map_err(StoreError::NoAnswer)));
    Ok(replies.map(|(id, reply)| (id, reply.and_then(decode))).collect())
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

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn change_is_recognized_by_its_future_holders_and_their_weights() {
        let nodes = [(1, 0.0), (2, 1.0), (3, 1.0)].map(|(id, share)| quorum::admin::Holder {
            node: NodeId::new(id),
            holds: 0.5,
            will_hold: Some(share),
            fetches: 0.0,
            weight: 100,
        });
        let status = LayoutStatus {
            number: 1,
            nodes: nodes.into(),
            is_changing: true,
            waits_for: Vec::new(),
            refused: None,
        };
        let matches = |list: &str| {
            let holders: Result<Vec<_>, _> = list.split(',').map(holder).collect();
            leads_to(&status, &holders.expect("valid"))
        };
        assert_eq!(["2,3", "3=100,2"].map(matches), [true; 2]);
        assert_eq!(["2", "1,2", "1,2,3", "2,3=150"].map(matches), [false; 4]);
    }
}
