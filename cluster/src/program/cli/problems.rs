//! Decides when a program logs the [problem](crate::Node::problem) of its node.

use std::time::{Duration, Instant};

/// The shortest time between two warnings. The text of a problem may change with every message from a peer.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct ProblemLog {
    /// The last problem that was logged, unless it has ended.
    logged: Option<String>,
    logged_at: Option<Instant>,
}

impl ProblemLog {
    /// Takes the node's current `problem`, and returns it if it must be logged.
    pub(super) fn update(&mut self, problem: Option<String>, now: Instant) -> Option<&str> {
        let is_early = problem.is_some() && self.logged_at.is_some_and(|at| now < at + INTERVAL);
        if is_early || problem == self.logged {
            return None;
        }
        self.logged_at = problem.as_ref().map_or(self.logged_at, |_| Some(now));
        self.logged = problem;
        self.logged.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_logged_when_it_begins_or_changes_but_at_most_once_per_interval() {
        let (mut log, start) = (ProblemLog::default(), platform::now());
        for (millis, problem, is_logged) in [
            (0, Some("a"), true),
            (500, Some("b"), false),
            (1000, Some("b"), true),
            (3000, Some("b"), false),
            (3100, None, false),
            (3200, Some("b"), true),
        ] {
            let logged =
                log.update(problem.map(str::to_owned), start + Duration::from_millis(millis));
            assert_eq!(logged, problem.filter(|_| is_logged), "after {millis} ms");
        }
    }
}
