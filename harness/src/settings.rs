//! Settings drawn from a seed.
//!
//! A scenario that draws settings starts from the implementation's own configuration and changes some of it. Each
//! pattern lists its settings and their possible values in [`Pattern::vary`](crate::system::Pattern::vary).

pub(crate) mod bully;
pub(crate) mod dlock;
pub(crate) mod quorum;
pub(crate) mod raft;
pub(crate) mod tables;

use std::fmt::{self, Debug};
use std::time::Duration;

use cluster::Rng;

/// Keeps these draws apart from the other choices that the same seed decides.
const STREAM: u64 = 0x5E77_1265_0000_0001;

/// The settings in which a run differs from its implementation's configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// The name and the value of each.
    pub drawn: Vec<(&'static str, String)>,
    /// Whether one of them may refuse or delay calls. Service is then required only after the final repair.
    pub limits_service: bool,
    /// Whether one of them turns repair off. Replicas are then not required to converge.
    pub prevents_convergence: bool,
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let drawn = self.drawn.iter().map(|(name, value)| format!("{name} = {value}"));
        f.write_str(&drawn.collect::<Vec<_>>().join(", "))
    }
}

/// Which settings a seed may change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Breadth {
    /// None, so that the usual configuration is tested too.
    Nothing,
    /// Those under which every claim holds as usual.
    Harmless,
    All,
}

/// A configuration whose settings are being drawn.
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

    /// Returns the configuration as drawn so far.
    pub fn config(&self) -> &C {
        &self.config
    }

    /// Returns the number of nodes in the cluster.
    pub fn nodes(&self) -> usize {
        self.nodes
    }

    /// In half of the runs that draw settings, applies one of `values` to the setting `name`.
    #[must_use]
    pub fn set<V: Clone + Debug>(
        self,
        name: &'static str,
        values: &[V],
        apply: impl FnOnce(C, V) -> C,
    ) -> Self {
        self.draw(Breadth::Harmless, name, values, apply)
    }

    /// Like [`set`](Self::set), for values that may refuse or delay calls while faults last.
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

    pub(crate) fn finish(self) -> (C, Settings) {
        (self.config, self.settings)
    }
}

fn millis<const N: usize>(values: [u64; N]) -> [Duration; N] {
    values.map(Duration::from_millis)
}
