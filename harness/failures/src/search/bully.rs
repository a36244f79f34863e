//! Model checking of `bully` elections, with unconstrained clocks and with synchronized clocks.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use ::bully::{Bully, Config, Mode, Request};
use cluster::explore::{
    Always, Ask, AtEnd, Bounds, Broken, Clocks, Disk, Fingerprint, Frame, Happened, Limits, Links,
    OpeningStep, Property, Report, View,
};
use cluster::{Epoch, Node as _, NodeId, Role};

use super::Run;
use super::model::{N1, N2, N3, broken, deliver, explore, free, lose, model, synchronous};

/// Each epoch has at most one leader, over the whole history.
const ELECTION_SAFETY: &str = "election safety";
/// At most one node acts as leader at any moment.
const NO_SPLIT_BRAIN: &str = "no split brain";
/// In the final state, all running nodes follow the highest running node.
const LEADER_AGREEMENT: &str = "leader agreement";

/// Checks election safety by recording the leader of each epoch.
#[derive(Clone, Default)]
struct Elections {
    /// The leader of each epoch, sorted by epoch.
    elected: Arc<Vec<(Epoch, NodeId)>>,
}

impl Property<Bully> for Elections {
    fn observe(
        &mut self,
        view: &View<'_, Bully>,
        _happened: &Happened<'_, Bully>,
    ) -> Result<(), Broken> {
        for (id, node, now) in view.nodes() {
            let standing = node.standing(now);
            if standing.leader.is_some() && standing.epoch < node.promised() {
                let (led, promised) = (standing.epoch, node.promised());
                let what = format!("{id} follows a leader of {led} and has promised {promised}");
                return broken(ELECTION_SAFETY, what);
            }
            let Some(epoch) = node.elected_epoch() else { continue };
            match self.elected.binary_search_by_key(&epoch, |&(epoch, _)| epoch) {
                Ok(place) if self.elected[place].1 == id => {}
                Ok(place) => {
                    let first = self.elected[place].1;
                    let what = format!("{first} and {id} were both elected for {epoch}");
                    return broken(ELECTION_SAFETY, what);
                }
                Err(place) => Arc::make_mut(&mut self.elected).insert(place, (epoch, id)),
            }
        }
        Ok(())
    }

    fn fingerprint(&self, _frame: &Frame<'_>, into: &mut Fingerprint) {
        self.elected.hash(into);
    }
}

/// Checks that at most one node acts as leader.
fn one_at_a_time(view: &View<'_, Bully>) -> Result<(), Broken> {
    let standings = view.nodes().map(|(id, node, now)| (id, node.standing(now)));
    let mut acting = standings.filter(|(_, standing)| standing.role == Role::Leader);
    let (Some((one, first)), Some((other, second))) = (acting.next(), acting.next()) else {
        return Ok(());
    };
    let (a, b) = (first.epoch, second.epoch);
    let what = format!("{one} acts as leader of {a} and {other} as leader of {b}, at once");
    broken(NO_SPLIT_BRAIN, what)
}

/// Checks that all running nodes follow the highest running node in the final state.
fn highest_leads(view: &View<'_, Bully>) -> Result<(), Broken> {
    let highest = view.nodes().map(|(id, ..)| id).max();
    let wrong = view.nodes().find_map(|(id, node, now)| {
        let leader = node.standing(now).leader;
        (leader != highest).then_some((id, leader))
    });
    let Some((id, leader)) = wrong else { return Ok(()) };
    let leader = leader.map_or_else(|| "no leader".to_owned(), |leader| leader.to_string());
    let what = format!("in the end {id} follows {leader}");
    broken(LEADER_AGREEMENT, what)
}

/// Checks that no node leads in the final state while a higher node is running.
///
/// This is weaker than [`highest_leads`], because in textbook mode two nodes whose clocks and messages are in lockstep
/// can depose each other forever.
fn none_lower(view: &View<'_, Bully>) -> Result<(), Broken> {
    let highest = view.nodes().map(|(id, ..)| id).max();
    let lower =
        view.nodes().find(|(id, node, _)| node.elected_epoch().is_some() && Some(*id) < highest);
    let Some((id, ..)) = lower else { return Ok(()) };
    broken(LEADER_AGREEMENT, format!("in the end {id} leads"))
}

/// Returns a configuration with exact clocks and few heartbeats per timeout, so that short schedules reach many states.
fn config() -> Config {
    let millis = Duration::from_millis;
    Config::default()
        .with_mode(Mode::Guarded)
        .with_heartbeat(millis(40))
        .with_timeout(millis(100))
        .with_answer_wait(millis(20))
        .with_settle(millis(100))
        .with_drift_ppm_max(0)
}

/// An opening after which all nodes follow `n3`.
const LED: [OpeningStep; 1] = [OpeningStep::Settle];

/// Explores an established leader with one crash and two timer firings.
fn crash(limits: &Limits) -> Report {
    let bounds = Bounds { crashes: 1, ..free(2, 1) };
    explore(&model(config(), Vec::new(), &LED, bounds), Elections::default(), limits)
}

/// Explores a contested epoch: the leader has resigned, and `n1` and `n2` both request votes for the next epoch.
fn ballots(limits: &Limits) -> Report {
    let script = vec![Ask::of(N3, Request::Resign)];
    let opening = [
        OpeningStep::Settle,
        OpeningStep::Ask(0, N3),
        deliver(N3, N1),
        deliver(N3, N2),
        // Each node probes the higher nodes, and the probes are lost.
        OpeningStep::Fire(N1),
        OpeningStep::Fire(N2),
        lose(N1, N2),
        lose(N1, N3),
        lose(N2, N3),
        // Each node requests pre-votes, and n3 grants both.
        OpeningStep::Fire(N1),
        deliver(N1, N3),
        deliver(N3, N1),
        lose(N1, N2),
        OpeningStep::Fire(N2),
        deliver(N2, N3),
        deliver(N3, N2),
        lose(N2, N1),
    ];
    let bounds =
        Bounds { crashes: 1, flight: 6, links: Links::Ordered, disk: Disk::Instant, ..free(1, 1) };
    explore(&model(config(), script, &opening, bounds), Elections::default(), limits)
}

/// Explores repeated candidacies of `n1` and `n2` while both are isolated.
fn isolated(limits: &Limits) -> Report {
    let mut opening = LED.to_vec();
    for node in [N1, N2] {
        for _ in 0..4 {
            opening.push(OpeningStep::Fire(node));
            let others = [N1, N2, N3].into_iter().filter(|&other| other != node);
            opening.extend(others.map(|to| lose(node, to)));
        }
        opening.push(OpeningStep::Sync(node));
    }
    let bounds = Bounds { flight: 0, ..free(8, 4) };
    explore(&model(config(), Vec::new(), &opening, bounds), Elections::default(), limits)
}

/// Checks for split brain with synchronized clocks and unbounded message delays.
fn late(limits: &Limits) -> Report {
    let clocks = Clocks::Alike { ticks: 4, delay_max: u8::MAX, faults_before: 0 };
    let bounds = Bounds { clocks, flight: 4, disk: Disk::Instant, ..Bounds::default() };
    let property = (Elections::default(), Always(one_at_a_time));
    explore(&model(config(), Vec::new(), &LED, bounds), property, limits)
}

/// Explores one crash with synchronized clocks, after `n2` has missed two heartbeats that `n1` received.
fn unheard(limits: &Limits) -> Report {
    let mut opening = LED.to_vec();
    for _ in 0..2 {
        opening.extend([OpeningStep::Fire(N3), lose(N3, N2), deliver(N3, N1), deliver(N1, N3)]);
    }
    let clocks = Clocks::Alike { ticks: 2, delay_max: u8::MAX, faults_before: 2 };
    let bounds = Bounds { clocks, crashes: 1, flight: 4, disk: Disk::Instant, ..Bounds::default() };
    let property = (Elections::default(), Always(one_at_a_time));
    explore(&model(config(), Vec::new(), &opening, bounds), property, limits)
}

/// Shows that in textbook mode a delayed message produces a second leader, even with synchronized clocks.
fn textbook(limits: &Limits) -> Report {
    let config = config().with_mode(Mode::Textbook);
    let clocks = Clocks::Alike { ticks: 8, delay_max: u8::MAX, faults_before: 0 };
    let bounds = Bounds { clocks, disk: Disk::Instant, ..Bounds::default() };
    explore(&model(config, Vec::new(), &LED, bounds), Always(one_at_a_time), limits)
}

/// Explores the crash and possible restart of any node, including the leader.
fn returned(limits: &Limits) -> Report {
    let bounds = Bounds { crashes: 1, ..synchronous(20, 6) };
    explore(&model(config(), Vec::new(), &LED, bounds), AtEnd(highest_leads), limits)
}

/// Explores the state after the highest node has restarted, answered a probe from `n2`, and crashed again.
fn answered(limits: &Limits) -> Report {
    let opening = [
        OpeningStep::Settle,
        OpeningStep::Crash(N3),
        OpeningStep::Restart(N3),
        OpeningStep::Fire(N2),
        deliver(N2, N3),
        OpeningStep::Sync(N3),
        deliver(N3, N2),
        OpeningStep::Crash(N3),
    ];
    let bounds = Bounds { crashes: 1, ..synchronous(14, 0) };
    explore(&model(config(), Vec::new(), &opening, bounds), AtEnd(highest_leads), limits)
}

/// Explores textbook mode after the leader has crashed and the probe from `n1` to `n2` was lost.
fn bullied(limits: &Limits) -> Report {
    let opening =
        [OpeningStep::Settle, OpeningStep::Crash(N3), OpeningStep::Fire(N1), lose(N1, N2)];
    let bounds = Bounds { crashes: 1, ..synchronous(10, 0) };
    let config = config().with_mode(Mode::Textbook);
    explore(&model(config, Vec::new(), &opening, bounds), AtEnd(none_lower), limits)
}

pub(super) const RUNS: &[Run] = &[
    Run::new("bully", "textbook", textbook)
        .about("3 nodes with a leader, clocks in sync: a delayed message causes two leaders at once")
        .breaks(NO_SPLIT_BRAIN),
    Run::new("bully", "crash", crash)
        .about("guarded, 3 nodes with a leader, 2 timers, 1 crash"),
    Run::new("bully", "ballots", ballots)
        .about("guarded, 3 nodes, two candidates for one epoch; 1 timer, 1 crash"),
    Run::new("bully", "isolated", isolated)
        .about("guarded, 3 nodes, two isolated candidates; 8 timers"),
    Run::new("bully", "late", late)
        .about("guarded, 3 nodes with a leader, clocks in sync, 4 ticks, any message delay"),
    Run::new("bully", "unheard", unheard)
        .about("guarded, clocks in sync: a follower has missed two heartbeats; 1 crash"),
    Run::new("bully", "returned", returned)
        .about("guarded, clocks in sync, 1 crash early on; in the end the highest leads"),
    Run::new("bully", "answered", answered)
        .about("guarded, clocks in sync, the highest answers a probe and crashes; another node leads"),
    Run::new("bully", "bullied", bullied)
        .about("textbook, clocks in sync, a node wrongly suspects a higher node; in the end it does not lead"),
];
