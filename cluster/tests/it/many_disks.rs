//! Tests many groups on a shared disk. Each group must recover the records that it needs after a crash at any point.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::many::Config;
use cluster::sim::Sim;
use cluster::{Cluster, Fault, Node as _, Rng};

use crate::many::{Groups, config, options, scribe, to};
use crate::scribe::{Answer, Ask, Note, members, n};

const GROUPS: u32 = 4;
/// The values of group `g` start at `g * STRIDE`, so each value identifies its group.
const STRIDE: u64 = 1_000_000;
/// A delay that usually ends before a sync completes.
const SOON: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_micros(500);

/// A model of the records that a group must recover.
#[derive(Default)]
struct Model {
    /// The last value submitted to the group.
    last: u64,
    /// The acknowledged values, in ascending order.
    acknowledged: Vec<u64>,
    /// The values submitted since the last boot, in order. All but possibly the last were acknowledged.
    since_boot: Vec<u64>,
    /// Values below this have been forgotten or are about to be forgotten.
    needed_from: u64,
}

impl Model {
    /// Checks that `found` is a valid set of recovered records.
    fn judge(&self, group: u32, found: &[u64]) -> Result<(), String> {
        let bad = |what: &str| Err(format!("g{group} {what}: {found:?}"));
        if found.iter().any(|value| value / STRIDE != u64::from(group)) {
            return bad("recovered another group's record");
        }
        if !found.is_sorted_by(|a, b| a < b) {
            return bad("recovered reordered or duplicate records");
        }
        let first = found.first().copied().unwrap_or(u64::MAX).min(self.needed_from);
        let mut must = self.acknowledged.iter().filter(|&&value| value >= first);
        match must.find(|&value| !found.contains(value)) {
            Some(lost) => bad(&format!("lost {lost}")),
            None => Ok(()),
        }
    }
}

/// The crash schedule of n1.
#[derive(Clone, Copy, Debug)]
enum Crash {
    /// Crash repeatedly at random.
    Often,
    /// Crash once, after the given number of effects.
    After(u32),
}

/// A run in which the groups on n1 write and forget records, and report durable values to the groups on n2.
struct Run {
    sim: Sim<Groups>,
    rng: Rng,
    models: BTreeMap<u32, Model>,
    crash: Crash,
}

impl Run {
    fn new(seed: u64, config: Config<crate::scribe::Config>, crash: Crash) -> Self {
        let mut sim = Sim::new(config, members(2), options(seed)).expect("valid");
        if let Crash::After(effects) = crash {
            sim.inject(&Fault::CrashAfter { node: n(1), effects }).expect("supported");
        }
        let models = (1..=GROUPS).map(|group| (group, Model::default())).collect();
        Self { sim, rng: Rng::from_seed(seed), models, crash }
    }

    /// Runs `rounds` rounds. Returns whether n1 crashed, or the first violation.
    fn play(mut self, rounds: u32) -> Result<bool, String> {
        let mut died = false;
        for _ in 0..rounds {
            if matches!(self.crash, Crash::Often) && self.rng.chance(150_000) {
                let effects = self.rng.below(40) as u32;
                self.sim.inject(&Fault::CrashAfter { node: n(1), effects }).expect("supported");
            }
            let strikes = matches!(self.crash, Crash::Often) && self.rng.chance(100_000);
            self.round(strikes);
            self.hear()?;
            if self.sim.node(n(1)).is_none() {
                died = true;
                self.reboot()?;
            }
        }
        self.reboot()?;
        Ok(died)
    }

    /// Sends at most one request to each group. Group 1 is mostly idle, so the records that it needs become old.
    ///
    /// If `strikes` is set, a power loss may occur before the writes are durable.
    fn round(&mut self, strikes: bool) {
        let mut asked = BTreeMap::new();
        for (&group, model) in &mut self.models {
            let ask = match self.rng.below(if group == 1 { 60 } else { 6 }) {
                0..3 => {
                    model.last = (model.last + 1).max(u64::from(group) * STRIDE);
                    model.since_boot.push(model.last);
                    Ask::Append(model.last)
                }
                3 => {
                    // Choose a record that is known to be durable.
                    let Some(&value) = model.acknowledged.last() else { continue };
                    let place = model.since_boot.iter().position(|it| *it == value);
                    let Some(place) = place else { continue };
                    model.needed_from = value;
                    Ask::Forget(place as u64 + 1)
                }
                _ => continue,
            };
            let appended = match ask {
                Ask::Append(value) => Some(value),
                _ => None,
            };
            asked.insert(self.sim.submit(n(1), to(group, ask)), (group, appended));
        }
        let mut strike = strikes.then(|| self.sim.now() + self.rng.span(SOON));
        let until = self.sim.now() + Duration::from_secs(1);
        while !asked.is_empty() {
            if strike.is_some_and(|at| at <= self.sim.now()) {
                strike = None;
                self.sim.inject(&Fault::PowerLoss).expect("supported");
            }
            let Some(completion) = self.sim.poll(strike.unwrap_or(until)) else {
                assert!(self.sim.now() < until, "each request ends");
                continue;
            };
            let Some((group, appended)) = asked.remove(&completion.request) else { continue };
            if let (Some(value), Ok(Ok(Answer::Done))) = (appended, completion.outcome) {
                let model = self.models.get_mut(&group).expect("a group");
                model.acknowledged.push(value);
            }
        }
    }

    /// Treats the values that were reported to n2 as durable as acknowledged.
    fn hear(&mut self) -> Result<(), String> {
        let until = self.sim.now() + Duration::from_millis(5);
        while self.sim.poll(until).is_some() {}
        for (&group, model) in &mut self.models {
            if self.sim.node(n(2)).is_none() {
                break; // the power was lost
            }
            for (_, note) in &scribe(&self.sim, 2, group).heard {
                let (Note::Soon(value) | Note::Safe(value) | Note::Numbered(value)) = *note;
                if value / STRIDE != u64::from(group) {
                    return Err(format!("g{group} received another group's value {value}"));
                }
                if matches!(note, Note::Safe(_)) && !model.acknowledged.contains(&value) {
                    model.acknowledged.push(value);
                    model.acknowledged.sort_unstable();
                }
            }
        }
        Ok(())
    }

    /// Cuts the power, restarts both nodes and checks the recovered records.
    fn reboot(&mut self) -> Result<(), String> {
        self.sim.inject(&Fault::PowerLoss).expect("supported");
        for node in [n(1), n(2)] {
            self.sim.inject(&Fault::Restart { node }).expect("supported");
        }
        if let Some(refusal) = self.sim.refusal(n(1)) {
            return Err(refusal.to_string());
        }
        for (&group, model) in &mut self.models {
            model.since_boot.clear();
            model.judge(group, &scribe(&self.sim, 1, group).written)?;
        }
        Ok(())
    }
}

#[test]
fn each_group_recovers_its_records_after_random_crashes() {
    let mut died = 0;
    for seed in 0..200 {
        match Run::new(seed, config(GROUPS).with_spare(3), Crash::Often).play(60) {
            Ok(dead) => died += u32::from(dead),
            Err(what) => panic!("seed {seed}: {what}"),
        }
    }
    assert!(died > 150, "{died} of 200 died");
}

/// Crashes after each effect in turn, in a run in which groups write, forget and copy records.
#[test]
fn each_group_recovers_after_a_crash_at_every_effect() {
    for effects in 0.. {
        let run = Run::new(7, config(GROUPS).with_spare(0), Crash::After(effects));
        match run.play(40) {
            Ok(true) => {}
            Ok(false) => {
                assert!(effects > 200, "only {effects} effects");
                return;
            }
            Err(what) => panic!("after {effects} effects: {what}"),
        }
    }
}

/// An idle group that still needs an old record must not make the log grow, and must not lose that record in a restart.
#[test]
fn idle_group_does_not_block_log_compaction() {
    let spare = 50;
    let mut sim =
        Sim::<Groups>::new(config(3).with_spare(spare), members(1), options(1)).expect("valid");
    let ask = |sim: &mut Sim<Groups>, group, ask| {
        let id = sim.submit(n(1), to(group, ask));
        let until = sim.now() + Duration::from_secs(1);
        let completion = sim.poll(until).expect("an answer");
        assert_eq!((completion.request, completion.outcome), (id, Ok(Ok(Answer::Done))));
    };
    ask(&mut sim, 1, Ask::Append(11));
    ask(&mut sim, 2, Ask::Append(21));
    ask(&mut sim, 2, Ask::Append(22));
    let mut longest = 0;
    for life in 0..3 {
        for value in 1..=500 {
            ask(&mut sim, 3, Ask::Append(value));
            if value % 10 == 0 {
                ask(&mut sim, 3, Ask::Forget(value));
            }
            let until = sim.now() + Duration::from_millis(2);
            while sim.poll(until).is_some() {}
            longest = longest.max(sim.durable(n(1)).len());
        }
        let gauges = sim.node(n(1)).expect("up").gauges();
        let gauge = |name| gauges.iter().find(|it| it.0 == name).expect("it is there").1;
        assert!((3..80).contains(&gauge("records copied")), "boot {life}: {gauges:?}");
        assert_eq!(gauge("records needed"), 4);
        sim.inject(&Fault::PowerLoss).expect("supported");
        sim.inject(&Fault::Restart { node: n(1) }).expect("supported");
        assert_eq!(scribe(&sim, 1, 1).written, [11]);
        assert_eq!(scribe(&sim, 1, 2).written, [21, 22]);
    }
    // At most 13 records are needed at any time.
    assert!(longest <= 2 * 13 + spare as usize + 13, "{longest} records");
}

#[cfg(feature = "mutants")]
#[test]
fn planted_bugs_in_disk_sharing_are_detected() {
    use cluster::many::Mutant;

    for mutant in Mutant::ALL {
        let broken = |seed| {
            let config = config(GROUPS).with_spare(3).plant(mutant);
            let run = Run::new(seed, config, Crash::Often);
            // `Scribe` panics on an impossible durable count, which also counts as detection.
            let played = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run.play(60)));
            played.unwrap_or_else(|_| Err("a group got an impossible count".to_owned())).err()
        };
        let caught: Vec<_> = (0..50).filter_map(broken).collect();
        println!("{mutant:?}: {} of 50 seeds, such as: {:?}", caught.len(), caught.first());
        assert!(!caught.is_empty(), "{mutant:?} was not detected");
    }
}
