//! Compares the costs of simulated runs with recorded values.
//!
//! A protocol can keep every guarantee although it sends twice the messages, recovers more slowly, or never takes its
//! fast path. The suite can also pass although its faults have lost their effect. Each simulated run therefore reports
//! [`Counts`], such as its messages of each kind. A [`Baseline`] holds their averages.
//!
//! Almost every change of a protocol alters its schedules, so the comparison is statistical. It accepts the variation
//! that other seeds would cause.

mod counts;
mod estimate;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

pub use self::counts::Counts;
pub(crate) use self::counts::{MESSAGE_BYTES, MESSAGES, RECORDS};
use self::estimate::Estimate;
pub(crate) use self::estimate::Sample;
use self::table::Table;
use crate::scenario::Scenario;

/// The number of seeds below which a comparison would be unreliable.
const SEEDS_MIN: usize = 10;
/// The label of the row or column with the numbers of seeds.
const SEEDS: &str = "seeds";

/// The average [`Counts`] of one implementation: a few for each scenario, and all for each group of scenarios.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Baseline {
    scenarios: Scopes,
    groups: Scopes,
}

/// The averages of each scenario or group, by its name.
type Scopes = BTreeMap<String, Averages>;

#[derive(Clone, Debug, Default, PartialEq)]
struct Averages {
    seeds: usize,
    /// A missing count is zero.
    estimates: BTreeMap<String, Estimate>,
}

/// A count that differs from its baseline by more than chance explains.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Deviation {
    /// The scenario, or the group of scenarios.
    pub scope: String,
    /// The name of the count.
    pub count: String,
    /// The recorded average.
    pub expected: f64,
    /// The observed average.
    pub found: f64,
}

/// The error for a malformed [`Baseline`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct ParseError {
    line: usize,
    problem: String,
}

impl Baseline {
    /// Summarizes the runs of each scenario. A group is omitted unless all its scenarios are given.
    pub(crate) fn of(samples: &[(&Scenario, &Sample)]) -> Self {
        let mut baseline = Self::default();
        for &(scenario, sample) in samples {
            let mut averages = Averages::of(&[sample]);
            averages.estimates.retain(|name, _| counts::HEADLINE.contains(&name.as_str()));
            baseline.scenarios.insert(scenario.name.to_owned(), averages);
        }
        for group in BTreeSet::from_iter(samples.iter().map(|it| it.0.group())) {
            let own = samples.iter().filter(|it| it.0.group() == group).map(|it| it.1);
            let own = Vec::from_iter(own);
            if own.len() == crate::scenario::ALL.iter().filter(|it| it.group() == group).count() {
                baseline.groups.insert(group.to_owned(), Averages::of(&own));
            }
        }
        baseline.scenarios.retain(|_, it| it.seeds > 0);
        baseline.groups.retain(|_, it| it.seeds > 0);
        baseline
    }

    /// Replaces the scenarios and groups that `observed` has, and keeps the others.
    #[must_use]
    pub fn updated(mut self, observed: &Self) -> Self {
        self.scenarios.extend(observed.scenarios.clone());
        self.groups.extend(observed.groups.clone());
        self
    }

    /// Returns the counts of `observed` that differ from this baseline. Averages of fewer than ten seeds are ignored.
    pub fn deviations(&self, observed: &Self) -> Vec<Deviation> {
        let (mut deviations, absent) = (Vec::new(), Averages::default());
        for (recorded, observed) in
            [(&self.scenarios, &observed.scenarios), (&self.groups, &observed.groups)]
        {
            for (scope, new) in observed.iter().filter(|it| it.1.seeds >= SEEDS_MIN) {
                let old = recorded.get(scope).unwrap_or(&absent);
                for count in BTreeSet::from_iter(old.estimates.keys().chain(new.estimates.keys())) {
                    let (expected, found) = (old.get(count), new.get(count));
                    if estimate::differ((expected, old.seeds.max(1)), (found, new.seeds)) {
                        let (scope, count) = (scope.clone(), count.clone());
                        let (expected, found) = (expected.average(), found.average());
                        deviations.push(Deviation { scope, count, expected, found });
                    }
                }
            }
        }
        deviations
    }
}

impl Averages {
    fn of(samples: &[&Sample]) -> Self {
        let names = BTreeSet::from_iter(samples.iter().flat_map(|it| it.names()));
        // A scenario that the implementation does not support has no runs.
        let samples = Vec::from_iter(samples.iter().copied().filter(|it| it.seeds() > 0));
        let seeds = samples.iter().map(|it| it.seeds()).min().unwrap_or(0);
        let estimate = |name: &str| (name.to_owned(), Estimate::of(name, &samples, seeds));
        Self { seeds, estimates: names.into_iter().map(estimate).collect() }
    }

    fn get(&self, count: &str) -> Estimate {
        self.estimates.get(count).copied().unwrap_or_default()
    }
}

/// Returns a table with a row for each scope.
fn tabulate(title: &str, scopes: &Scopes) -> Table {
    let names = BTreeSet::from_iter(scopes.values().flat_map(|it| it.estimates.keys().cloned()));
    let row = |(scope, it): (&String, &Averages)| {
        let estimates = names.iter().map(|name| it.get(name).to_string());
        [scope.clone(), it.seeds.to_string()].into_iter().chain(estimates).collect()
    };
    let header = [title, SEEDS].map(str::to_owned).into_iter().chain(names.clone()).collect();
    Table([header].into_iter().chain(scopes.iter().map(row)).collect())
}

/// The inverse of [`tabulate`]. Returns the cell that is malformed.
fn scopes_of(Table(rows): &Table) -> Result<Scopes, &str> {
    let scope = |row: &'_ [String]| {
        let mut averages = Averages::default();
        for (index, (name, cell)) in rows[0].iter().zip(row).enumerate().skip(1) {
            match name.as_str() {
                SEEDS => averages.seeds = cell.parse().map_err(|_| index)?,
                _ => _ = averages.estimates.insert(name.clone(), cell.parse().map_err(|()| index)?),
            }
        }
        Ok((row[0].clone(), averages))
    };
    rows.iter().skip(1).map(|row| scope(row).map_err(|index: usize| &*row[index])).collect()
}

/// Formats two tables, in which a cell such as `412/0.03` has an average and its relative spread between seeds.
impl fmt::Display for Baseline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = tabulate("count", &self.groups).transposed();
        write!(f, "{}\n{groups}", tabulate("scenario", &self.scenarios))
    }
}

impl FromStr for Baseline {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let tables = table::parse(text).map_err(|line| ParseError {
            line,
            problem: "the number of cells differs from the header".to_owned(),
        })?;
        let [scenarios, groups] = &tables[..] else {
            let problem = format!("found {} tables, expected 2", tables.len());
            return Err(ParseError { line: text.lines().count(), problem });
        };
        let malformed = |cell: &str| ParseError {
            line: 1 + text.lines().position(|it| it.contains(cell)).unwrap_or(0),
            problem: format!("`{cell}` is malformed"),
        };
        Ok(Self {
            scenarios: scopes_of(scenarios).map_err(malformed)?,
            groups: scopes_of(&groups.transposed()).map_err(malformed)?,
        })
    }
}

impl fmt::Display for Deviation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [expected, found] = [self.expected, self.found].map(estimate::rounded);
        write!(f, "{}: `{}` is {found}, expected {expected}", self.scope, self.count)
    }
}

#[cfg(test)]
mod tests {
    use cluster::Rng;

    use super::*;

    /// Returns the baseline of 200 steady runs, in which the counts vary by chance.
    fn observe(seed: u64, percent: u64, rare: &'static str) -> Baseline {
        let (mut rng, mut sample) = (Rng::from_seed(seed), Sample::default());
        for _ in 0..200 {
            let mut counts = Counts::default();
            counts.add(MESSAGES, rng.within(800..=1200) * percent / 100);
            counts.add(rare, u64::from(rng.below(2) == 0));
            counts.add("very rare", if rng.below(200) == 0 { 1000 } else { 0 });
            sample.add(&counts);
        }
        Baseline::of(&[(&Scenario::named("steady").expect("it exists"), &sample)])
    }

    fn deviating(recorded: &Baseline, observed: &Baseline) -> Vec<String> {
        let recorded: Baseline = recorded.to_string().parse().expect("a valid baseline");
        Vec::from_iter(recorded.deviations(observed).into_iter().map(|it| it.count))
    }

    #[test]
    fn other_seeds_match_the_baseline() {
        for seed in 0..200 {
            let found = deviating(&observe(seed, 100, "rare"), &observe(seed + 1, 100, "rare"));
            assert_eq!(found, [""; 0], "seed {seed}");
        }
    }

    #[test]
    fn scenarios_that_begin_alike_match_the_baseline_with_other_seeds() {
        let observe = |first_seed, seeds| {
            let (mut rng, mut sample) = (Rng::from_seed(first_seed), Sample::default());
            for _ in 0..seeds {
                let mut counts = Counts::default();
                counts.add("at the start", rng.below(4));
                sample.add(&counts);
            }
            Baseline::of(&Vec::from_iter(crate::scenario::ALL.iter().map(|it| (it, &sample))))
        };
        let recorded = observe(0, 200);
        for seed in 1..50 {
            assert_eq!(deviating(&recorded, &observe(seed, 20)), [""; 0], "seed {seed}");
        }
    }

    #[test]
    fn counts_that_change_vanish_or_appear_deviate() {
        let recorded = observe(0, 100, "old");
        assert_eq!(deviating(&recorded, &observe(1, 112, "old")), [MESSAGES; 2]);
        assert_eq!(deviating(&recorded, &observe(1, 88, "old")), [MESSAGES; 2]);
        assert_eq!(deviating(&recorded, &observe(1, 100, "new")), ["new", "old"]);
    }

    #[test]
    fn update_replaces_only_what_was_observed() {
        let (old, new) = (observe(0, 100, "rare"), observe(1, 200, "rare"));
        assert_eq!(old.clone().updated(&new), new);
        assert_eq!(old.clone().updated(&Baseline::default()), old);
    }

    #[test]
    fn parse_errors_name_the_line() {
        let text = observe(0, 100, "rare").to_string();
        assert_eq!(text.replace('\n', "\r\n").parse::<Baseline>(), text.parse());
        for (old, new, expected) in [
            ("200", "many", "line 2: `many` is malformed"),
            ("200", "", "line 2: the number of cells differs from the header"),
            (&*text, "", "line 0: found 0 tables, expected 2"),
        ] {
            let error = text.replacen(old, new, 1).parse::<Baseline>().expect_err(new);
            assert_eq!(error.to_string(), expected);
        }
    }
}
