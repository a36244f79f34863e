//! Detects a warning that a node repeats so often that it hides the rest of the log.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::failure::Failure;

/// The most often that a node may log one line within [`WINDOW`].
const REPEATS_MAX: usize = 8;
const WINDOW: Duration = Duration::from_secs(3);
/// The prefix of the operator's machine, which runs many processes at once.
const TERMINAL: &str = "10.0.0.0:";

/// Returns a failure for the first warning or error that a node repeats too often in `log`.
pub(crate) fn find(log: &[(Duration, String)]) -> Option<Failure> {
    let mut machines = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
    for (time, line) in log.iter().filter(|it| !it.1.starts_with(TERMINAL)) {
        let times = machines.entry(line.split(' ').next()).or_default();
        if line.contains("INFO started") {
            // A new process cannot know what the previous one has logged.
            times.clear();
        } else if line.contains("WARN") || line.contains("ERROR") {
            let earlier = times.entry(line).or_default();
            earlier.retain(|&it| it + WINDOW > *time);
            earlier.push(*time);
            if earlier.len() > REPEATS_MAX {
                return Some(Failure::new("a warning floods the log", line.trim_end()));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_frequent_warning_is_a_flood() {
        let floods = |line: &str, millis: u64| {
            let entry = |number| (Duration::from_millis(number * millis), line.to_owned());
            find(&Vec::from_iter((0..20).map(entry))).is_some()
        };
        assert_eq!(
            [floods("WARN a", 300), floods("WARN a", 400), floods("INFO a", 1)],
            [true, false, false]
        );
    }
}
