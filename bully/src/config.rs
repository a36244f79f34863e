//! The configuration of a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{InvalidConfig, Members, NodeId, Settings};

use crate::mutants::Planted;

/// The variant of the algorithm, which determines the guarantees.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Mode {
    /// The algorithm from the appendix of Garcia-Molina 1982: a node becomes leader if no higher node replies. An
    /// unresponsive node is assumed to be dead, so each side of a partition elects its own leader.
    Textbook,
    /// A leader needs the votes of a majority, and holds a lease that a majority must renew. This is the default.
    Guarded,
}

/// The mode and timing of an election. The defaults suit a local network.
///
/// | field | default | meaning |
/// |---|---|---|
/// | `mode` | guarded | the variant of the algorithm |
/// | `heartbeat` | 50 ms | the interval between the leader's heartbeats |
/// | `timeout` | 300 ms | the time that a follower waits for a heartbeat, and that a voter refuses other candidates |
/// | `answer_wait` | 75 ms | the time that a candidate waits for a reply from a higher node |
/// | `settle` | 300 ms | the time that a higher node follows a lower leader before challenging it |
/// | `drift_ppm_max` | 100 000 | the maximum rate error of a monotonic clock, in parts per million |
/// | `priorities` | all 0 | the order in which nodes are preferred as leader; ids break ties |
/// | `preemption` | on | whether a higher node takes over from a healthy leader |
/// | `fast_handover` | off | whether a candidate skips `answer_wait` for a leader that has just stepped down |
///
/// Each node measures these durations on its own monotonic clock.
#[derive(Clone, Debug)]
pub struct Config {
    mode: Mode,
    heartbeat: Duration,
    timeout: Duration,
    answer_wait: Duration,
    settle: Duration,
    drift_ppm_max: u32,
    priorities: BTreeMap<NodeId, u32>,
    preemption: bool,
    fast_handover: bool,
    planted: Planted,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            mode: Mode::Guarded,
            heartbeat: Duration::from_millis(50),
            timeout: Duration::from_millis(300),
            answer_wait: Duration::from_millis(75),
            settle: Duration::from_millis(300),
            drift_ppm_max: 100_000,
            priorities: BTreeMap::new(),
            preemption: true,
            fast_handover: false,
            planted: Planted::default(),
        }
    }
}

// Setters. `Node::validate` checks the values before a node starts.
impl Config {
    /// Returns the default configuration with [`Mode::Textbook`].
    pub fn textbook() -> Self {
        Self::default().with_mode(Mode::Textbook)
    }

    /// Sets the variant of the algorithm.
    pub fn with_mode(self, mode: Mode) -> Self {
        Self { mode, ..self }
    }

    /// Sets the interval between the leader's heartbeats.
    ///
    /// The interval must be greater than zero and at most half of [`Config::lease`], so that a single lost message does
    /// not end the leadership.
    pub fn with_heartbeat(self, heartbeat: Duration) -> Self {
        Self { heartbeat, ..self }
    }

    /// Sets the time that a follower waits for a heartbeat. A voter refuses other candidates for the same time.
    ///
    /// All nodes must use the same value at all times, because a leader derives its lease from its own setting. To
    /// change the value, stop all nodes and wait for the old timeout to pass before restarting them. Until then, a
    /// client may still hold a valid [`Lead`](crate::Lead).
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the time that a candidate waits for a reply from a higher node.
    ///
    /// The value must be greater than zero and at most the timeout. It should exceed a round trip plus a slow disk
    /// write. Otherwise lower nodes compete with higher nodes, and an election takes several attempts.
    pub fn with_answer_wait(self, answer_wait: Duration) -> Self {
        Self { answer_wait, ..self }
    }

    /// Sets the time that a higher node follows a lower leader before challenging it, in guarded mode.
    ///
    /// The value must be at most [`Config::SETTLE_TIMEOUTS_MAX`] times the timeout.
    pub fn with_settle(self, settle: Duration) -> Self {
        Self { settle, ..self }
    }

    /// Sets the maximum rate error of a monotonic clock, in parts per million. The value must be below 500 000.
    ///
    /// The guarantee against split brain does not hold if a clock drifts by more than this.
    pub fn with_drift_ppm_max(self, drift_ppm_max: u32) -> Self {
        Self { drift_ppm_max, ..self }
    }

    /// Sets the priorities of the listed members. Every other node has priority 0.
    ///
    /// A node is *higher* than another if it has a greater priority, or the same priority and a greater id. Give all
    /// nodes the same list. In guarded mode, different lists are safe, but the choice of the leader is then unspecified.
    pub fn with_priorities(self, priorities: impl IntoIterator<Item = (NodeId, u32)>) -> Self {
        Self { priorities: priorities.into_iter().collect(), ..self }
    }

    /// Sets whether a higher node takes over from a healthy leader. Only guarded mode can disable this.
    ///
    /// Without preemption, a node neither challenges a leader nor yields to a challenge. Nodes may differ in this
    /// setting.
    pub fn with_preemption(self, preemption: bool) -> Self {
        Self { preemption, ..self }
    }

    /// Sets whether a candidate proceeds without waiting for a reply from a node that has just released its epoch.
    ///
    /// This shortens the election after a resignation by `answer_wait`. Nodes may differ in this setting.
    pub fn with_fast_handover(self, fast_handover: bool) -> Self {
        Self { fast_handover, ..self }
    }

    /// Plants the bug `mutant`, replacing any bug planted before.
    #[cfg(feature = "mutants")]
    pub fn plant(self, mutant: crate::Mutant) -> Self {
        Self { planted: Planted::of(mutant), ..self }
    }

    /// Plants `bug`, replacing any bug planted before.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn plant_bug(mut self, bug: crate::Bug) -> Self {
        self.planted = Planted::of_bug(bug);
        self
    }
}

// Getters and derived values.
impl Config {
    /// The maximum value of `settle`, as a multiple of the timeout.
    pub const SETTLE_TIMEOUTS_MAX: u32 = 100;
    /// A safety margin for clocks with coarse resolution, applied in addition to the drift bound.
    const TICK: Duration = Duration::from_micros(1);

    /// Returns the variant of the algorithm.
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Returns the interval between the leader's heartbeats.
    pub fn heartbeat(&self) -> Duration {
        self.heartbeat
    }

    /// Returns the time that a follower waits for a heartbeat, and that a voter refuses other candidates.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the time that a candidate waits for a reply from a higher node.
    pub fn answer_wait(&self) -> Duration {
        self.answer_wait
    }

    /// Returns the time that a higher node follows a lower leader before challenging it.
    pub fn settle(&self) -> Duration {
        self.settle
    }

    /// Returns the maximum rate error of a monotonic clock, in parts per million.
    pub fn drift_ppm_max(&self) -> u32 {
        self.drift_ppm_max
    }

    /// Returns the priority of `node`.
    pub fn priority(&self, node: NodeId) -> u32 {
        self.priorities.get(&node).copied().unwrap_or(0)
    }

    /// Returns `true` if a higher node takes over from a healthy leader.
    pub fn preemption(&self) -> bool {
        self.preemption
    }

    /// Returns `true` if a candidate does not wait for a node that has just released its epoch.
    pub fn fast_handover(&self) -> bool {
        self.fast_handover
    }

    /// Returns the key that orders nodes from lowest to highest.
    pub(crate) fn rank(&self, node: NodeId) -> (u32, NodeId) {
        (self.priority(node), node)
    }

    /// Returns the duration of the leader's lease: `timeout × (1 − drift) / (1 + drift)`, minus one microsecond.
    ///
    /// The leader measures the lease on its own clock, from the moment it sent a message that a majority acknowledged.
    ///
    /// A voter with the fastest allowed clock refuses other candidates for `timeout / (1 + drift)` of real time. On the
    /// slowest allowed clock, the lease lasts `lease / (1 − drift)` of real time. The factor makes the two equal, so
    /// the lease always expires before its voters may vote for another node.
    pub fn lease(&self) -> Duration {
        self.ends_within(self.timeout)
    }

    /// Returns the longest duration that elapses on every other clock before `span` elapses on the local clock.
    pub(crate) fn ends_within(&self, span: Duration) -> Duration {
        let (slow, fast) = self.rates();
        nanos(span.as_nanos() * slow / fast).saturating_sub(Self::TICK)
    }

    /// Returns the local duration after which `span` has elapsed on every other clock.
    pub(crate) fn outlasts(&self, span: Duration) -> Duration {
        let (slow, fast) = self.rates();
        nanos((span.as_nanos() * fast).div_ceil(slow)).saturating_add(Self::TICK)
    }

    /// Returns the rates of the slowest and the fastest clock that the drift bound allows.
    fn rates(&self) -> (u128, u128) {
        let forgotten = self.planted.is(crate::Mutant::DriftForgotten);
        let drift = if forgotten { 0 } else { self.drift_ppm_max.min(MILLION - 1) };
        (u128::from(MILLION - drift), u128::from(MILLION + drift))
    }

    /// Returns the timeout of a campaign's pre-vote stage.
    pub(crate) fn patience(&self) -> Duration {
        self.timeout / 2
    }

    /// Returns the time for which a voter denies pre-votes to all but the highest candidate.
    ///
    /// This is half of the pre-vote timeout, so that a lower candidate still succeeds if the highest cannot win.
    pub(crate) fn preferred_for(&self) -> Duration {
        self.patience() / 2
    }

    pub(crate) fn is_guarded(&self) -> bool {
        self.mode == Mode::Guarded
    }

    pub(crate) fn planted(&self) -> &Planted {
        &self.planted
    }

    /// Returns the settings on which leases depend.
    pub(crate) fn settings(&self) -> Settings {
        Settings::new()
            .with("mode", format_args!("{:?}", self.mode))
            .with("timeout", format_args!("{:?}", self.timeout))
            .with("drift-ppm-max", self.drift_ppm_max)
    }

    pub(crate) fn validate(&self, members: &Members) -> Result<(), InvalidConfig> {
        let fault = |field, value: Duration, expected: String| {
            Err(InvalidConfig::new(field, format!("{value:?}"), expected))
        };
        if self.drift_ppm_max >= MILLION / 2 {
            let expected = format!("below {}", MILLION / 2);
            return Err(InvalidConfig::new("drift_ppm_max", self.drift_ppm_max, expected));
        }
        if self.timeout.is_zero() || self.timeout > TIMEOUT_MAX {
            return fault("timeout", self.timeout, format!("more than 0, at most {TIMEOUT_MAX:?}"));
        }
        let heartbeat_max = self.lease() / 2;
        if self.heartbeat.is_zero() || self.heartbeat > heartbeat_max {
            let expected = format!("more than 0, at most half the lease of {:?}", self.lease());
            return fault("heartbeat", self.heartbeat, expected);
        }
        if self.answer_wait.is_zero() || self.answer_wait > self.timeout {
            let expected = format!("more than 0, at most the timeout of {:?}", self.timeout);
            return fault("answer_wait", self.answer_wait, expected);
        }
        let settle_max = self.timeout * Self::SETTLE_TIMEOUTS_MAX;
        if self.settle > settle_max {
            return fault("settle", self.settle, format!("at most {settle_max:?}"));
        }
        if let Some(node) = self.priorities.keys().find(|&&node| !members.contains(node)) {
            let expected = format!("only the members {:?}", members.as_slice());
            return Err(InvalidConfig::new("priorities", node, expected));
        }
        if !self.preemption && !self.is_guarded() {
            return Err(InvalidConfig::new("preemption", false, "true in textbook mode"));
        }
        Ok(())
    }
}

fn nanos(nanos: u128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

const MILLION: u32 = 1_000_000;
/// One day. A longer timeout is probably a mistake in the unit.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
