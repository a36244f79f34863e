//! Randomizes an implementation's settings from a seed.
//!
//! A scenario with random settings starts from the implementation's default configuration and changes some values. Each
//! pattern lists its settings and their possible values in [`Pattern::vary`](crate::system::Pattern::vary).

pub(crate) mod bully;
pub(crate) mod dlock;
pub(crate) mod quorum;
pub(crate) mod raft;
pub(crate) mod tables;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::time::Duration;

use cluster::{NodeId, Rng};

/// Separates this random stream from the other streams that are derived from the same seed.
const STREAM: u64 = 0x5E77_1265_0000_0001;

/// The name of the setting with which a cluster survives no loss of a disk.
pub(crate) const TRUSTING_DISKS: &str = "trusting_disks";

/// The settings in which a run differs from its implementation's configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// The name and value of each changed setting.
    pub drawn: Vec<(&'static str, String)>,
    /// Whether any setting may cause calls to be rejected or delayed. Availability is then required only after the
    /// final repair.
    pub limits_service: bool,
    /// Whether any setting disables repair. Replicas are then not required to converge.
    pub prevents_convergence: bool,
    /// The election priorities. A node without an entry has priority 0, and ids break ties.
    pub priorities: BTreeMap<NodeId, u32>,
    /// Whether a healthy leader stays when a higher node returns. The highest node is then not required to lead.
    pub prevents_preemption: bool,
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let drawn = self.drawn.iter().map(|(name, value)| format!("{name} = {value}"));
        f.write_str(&drawn.collect::<Vec<_>>().join(", "))
    }
}

/// The set of settings that a seed may change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Breadth {
    /// No settings, so that the default configuration is tested too.
    Nothing,
    /// Only the settings that do not weaken any guarantee that the implementation claims.
    Harmless,
    All,
}

/// A builder that randomizes the settings of a configuration.
#[derive(Debug)]
pub struct Draws<C> {
    config: C,
    settings: Settings,
    rng: Rng,
    breadth: Breadth,
    nodes: usize,
}

impl<C> Draws<C> {
    pub(crate) fn new(config: C, nodes: usize, seed: u64) -> Self {
        let mut rng = Rng::from_seed(seed ^ STREAM);
        let breadths = [Breadth::Nothing, Breadth::Harmless, Breadth::All, Breadth::All];
        let breadth = breadths[rng.index(breadths.len())];
        Self { config, settings: Settings::default(), rng, breadth, nodes }
    }

    /// Returns the configuration with the changes made so far.
    pub fn config(&self) -> &C {
        &self.config
    }

    /// Returns the number of nodes in the cluster.
    pub fn nodes(&self) -> usize {
        self.nodes
    }

    /// Sets the setting `name` to a random element of `values`, in half of the runs that randomize settings.
    #[must_use]
    pub fn set<V: Clone + Debug>(
        self,
        name: &'static str,
        values: &[V],
        apply: impl FnOnce(C, V) -> C,
    ) -> Self {
        self.draw(Breadth::Harmless, name, values, apply)
    }

    /// Like [`set`](Self::set), for values that may cause calls to be rejected or delayed during faults.
    #[must_use]
    pub fn limit<V: Clone + Debug>(
        self,
        name: &'static str,
        values: &[V],
        apply: impl FnOnce(C, V) -> C,
    ) -> Self {
        self.draw(Breadth::All, name, values, apply)
    }

    fn draw<V: Clone + Debug>(
        mut self,
        needs: Breadth,
        name: &'static str,
        values: &[V],
        apply: impl FnOnce(C, V) -> C,
    ) -> Self {
        if self.breadth >= needs
            && self.rng.chance(500_000)
            && let Some(value) = self.rng.pick(values)
        {
            self.settings.drawn.push((name, format!("{value:?}")));
            self.settings.limits_service |= needs == Breadth::All;
            self.config = apply(self.config, value.clone());
        }
        self
    }

    /// Converts the configuration.
    pub(crate) fn map<D>(self, convert: impl FnOnce(C) -> D) -> Draws<D> {
        let Self { config, settings, rng, breadth, nodes } = self;
        Draws { config: convert(config), settings, rng, breadth, nodes }
    }

    pub(crate) fn finish(self) -> (C, Settings) {
        (self.config, self.settings)
    }
}

fn millis<const N: usize>(values: [u64; N]) -> [Duration; N] {
    values.map(Duration::from_millis)
}
