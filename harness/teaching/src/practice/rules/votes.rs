//! The rules of Raft's votes.
//!
//! The scripts choose the candidate by restarting the voter before its own timeout. A program that elects no leader
//! under those restarts passes.

use std::time::Duration;

use cluster::{Epoch, NodeId};

use super::client::{BACKOFF, Client, NODES};
use super::logs::{await_election, strand_writes, third};
use super::registers::rule;
use super::script::{Checked, GRACE, Rule, Script};

/// A time below the usual election timeouts.
const RESTART_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) const RULES: &[Rule] = &[
    rule(
        "A node saves its vote, and grants no second vote in that term after a restart.",
        |script| vote_again(script, NODES[1]),
    ),
    rule("A candidate saves its new term and its vote for itself.", |script| {
        vote_again(script, NODES[0])
    }),
    rule(
        "A voter compares the last terms of the logs before their lengths. A longer log can lack a committed entry.",
        longer_but_older_log,
    ),
];

/// Lets the first two nodes elect a leader. The third then asks `voter` for a vote in the same term.
fn vote_again(script: &mut Script, voter: NodeId) -> Checked {
    let ([first, second, rival], mut client) = (NODES, Client::new(script));
    client.retry(&NODES, Client::write)?;
    client.script.wait(BACKOFF);
    let before = client.script.epoch(rival);
    client.script.crash(rival);
    client.script.reboot(first);
    let Some(term) = elect(client.script, first, second, before) else { return Ok(()) };
    client.isolate(third(rival, voter));
    // No message in flight may tell the rival of the new term.
    client.script.reboot(voter);
    client.script.wait(RESTART_INTERVAL);
    client.script.restart(rival);
    match elect(client.script, rival, voter, before) == Some(term) {
        true => Err(format!("no second leader in {term}")),
        false => Ok(()),
    }
}

/// Lets a deposed leader with many uncommitted entries ask for the vote of a node that has a later, committed entry.
fn longer_but_older_log(script: &mut Script) -> Checked {
    let mut client = Client::new(script);
    let (former, majority) = strand_writes(&mut client, Client::begin_write_elsewhere)?;
    let server = client.retry(&majority, Client::write)?;
    let (term, majority) = (client.script.epoch(server), client.isolate(server));
    elect(client.script, former, third(former, server), term);
    client.retry(&majority, Client::read).map(drop)
}

/// Returns the term after `term` that `candidate` wins while `voter` keeps restarting.
fn elect(script: &mut Script, candidate: NodeId, voter: NodeId, term: Epoch) -> Option<Epoch> {
    (0..GRACE.as_millis() / RESTART_INTERVAL.as_millis()).find_map(|_| {
        script.reboot(voter);
        await_election(script, &[candidate], term, RESTART_INTERVAL).map(|it| script.epoch(it))
    })
}
