//! The statistics of a count.
//!
//! All calculations use `ln(1 + count)`. A difference is then a ratio, and a single long run has little weight.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::counts::Counts;

/// The number of standard errors by which two averages may differ. With about 10,000 comparisons, chance alone then fails
/// fewer than one run of the suite in a hundred.
const STANDARD_ERRORS: f64 = 5.0;
/// The relative difference that is accepted in addition.
const SLACK: f64 = 0.02;

/// The counts of the runs of one scenario, in the order of their seeds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    seeds: usize,
    /// The values of each count. Trailing zeros are omitted.
    values: BTreeMap<String, Vec<f32>>,
}

impl Sample {
    pub(crate) fn add(&mut self, counts: &Counts) {
        for (name, count) in counts.iter() {
            let values = self.values.entry(name.to_owned()).or_default();
            values.resize(self.seeds, 0.0);
            values.push((count as f32).ln_1p());
        }
        self.seeds += 1;
    }

    pub(super) fn seeds(&self) -> usize {
        self.seeds
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    fn value(&self, name: &str, seed: usize) -> f64 {
        self.values.get(name).and_then(|it| it.get(seed)).map_or(0.0, |&it| it.into())
    }
}

/// The mean of a count, and its standard deviation between seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Estimate {
    mean: f64,
    spread: f64,
}

impl Estimate {
    /// Combines the first `seeds` runs of the `samples` of several scenarios.
    ///
    /// Runs with the same seed begin alike, so they are not independent. Their mean counts as one observation.
    pub(super) fn of(name: &str, samples: &[&Sample], seeds: usize) -> Self {
        let observe = |seed| samples.iter().map(|it| it.value(name, seed)).sum::<f64>();
        let values = Vec::from_iter((0..seeds).map(|seed| observe(seed) / samples.len() as f64));
        let mean = values.iter().sum::<f64>() / seeds as f64;
        let scatter: f64 = values.iter().map(|it| (it - mean).powi(2)).sum();
        Self { mean, spread: (scatter / (seeds.max(2) - 1) as f64).sqrt() }
    }

    /// Returns the geometric mean of the count.
    pub(super) fn average(self) -> f64 {
        self.mean.exp_m1()
    }
}

/// Returns `true` if chance does not explain the difference between two estimates, each with its number of seeds.
pub(super) fn differ(
    (old, old_seeds): (Estimate, usize),
    (new, new_seeds): (Estimate, usize),
) -> bool {
    // Only one of the samples may contain a rare event.
    let spread = old.spread.max(new.spread);
    let error = spread * (1.0 / old_seeds as f64 + 1.0 / new_seeds as f64).sqrt();
    (new.mean - old.mean).abs() > STANDARD_ERRORS * error + SLACK * old.mean.min(1.0)
}

/// Formats `number` with at least three significant digits.
pub(super) fn rounded(number: f64) -> String {
    let decimals = if number < 1e-6 { 0.0 } else { (2.0 - number.log10().floor()).max(0.0) };
    format!("{number:.*}", decimals as usize)
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Round the spread up, so that a rare event keeps one.
        match (rounded(self.average()), (100.0 * self.spread - 1e-3).ceil() / 100.0) {
            (average, ..=0.0) => f.write_str(&average),
            (average, spread) => write!(f, "{average}/{spread:.2}"),
        }
    }
}

impl FromStr for Estimate {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (average, spread) = text.split_once('/').unwrap_or((text, "0"));
        let number = |it: &str| it.parse().ok().filter(|it| (0.0..f64::MAX).contains(it)).ok_or(());
        Ok(Self { mean: f64::ln_1p(number(average)?), spread: number(spread)? })
    }
}
