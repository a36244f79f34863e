//! Checks that all results agree with one sequence of numbers per group.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Mutex;
use std::time::Duration;

use cluster::NodeId;
use machines::World;
use platform::sync::lock;

use crate::failure::Failure;
use crate::report::Report;

/// The index of a group, and a position in its list.
type Place = (usize, usize);

pub(super) struct History {
    world: World,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    numbers: BTreeMap<Place, u64>,
    /// The place of each number, or `None` if its write has failed without effect.
    places: BTreeMap<u64, Option<Place>>,
    /// The leader of each group and term.
    leaders: BTreeMap<(usize, u64), NodeId>,
    report: Report,
}

impl History {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), state: Mutex::default() }
    }

    pub(super) fn note(&self, line: impl Display) {
        lock(&self.state).report.transcript.push((self.world.elapsed(), format!("# {line}")));
    }

    /// Returns the number of lines with `text` that the run has logged.
    pub(super) fn count_logged(&self, text: &str) -> usize {
        self.world.log_since(Duration::ZERO).iter().filter(|it| it.contains(text)).count()
    }

    pub(super) fn report(&self) -> Report {
        std::mem::take(&mut lock(&self.state).report)
    }

    /// Returns the length that the list of `group` is known to have reached.
    pub(super) fn length(&self, group: usize) -> usize {
        lock(&self.state)
            .numbers
            .range((group, 0)..(group + 1, 0))
            .next_back()
            .map_or(0, |(place, _)| place.1 + 1)
    }

    /// Checks that a call found a list of at least the length `floor`, which was known when the call began.
    pub(super) fn check_length(&self, length: usize, floor: usize) {
        let mut state = lock(&self.state);
        state.report.operations += 1;
        if length < floor {
            state.fail(
                "an acknowledged write was lost",
                format!("a list of {floor} numbers shrank to {length}"),
            );
        }
    }

    /// Records the place of `number`, or that it has none.
    pub(super) fn place(&self, number: u64, place: Option<Place>) {
        let mut state = lock(&self.state);
        if let Some(other) = state.places.insert(number, place).filter(|it| *it != place) {
            state.fail(
                "a write has two outcomes",
                format!("{number} is at {other:?} and at {place:?}"),
            );
        }
        if let Some(other) =
            place.and_then(|it| state.numbers.insert(it, number)).filter(|it| *it != number)
        {
            state.fail("replicas differ", format!("{other} and {number} are at {place:?}"));
        }
    }

    pub(super) fn read(&self, group: usize, list: &[u64], floor: usize) {
        self.check_length(list.len(), floor);
        (0..).zip(list).for_each(|(position, &number)| self.place(number, Some((group, position))));
    }

    pub(super) fn leader(&self, group: usize, term: u64, node: NodeId) {
        let mut state = lock(&self.state);
        if let Some(other) = state.leaders.insert((group, term), node).filter(|it| *it != node) {
            state.fail("a term has two leaders", format!("{other} and {node} lead in term {term}"));
        }
    }
}

impl State {
    fn fail(&mut self, rule: &'static str, detail: String) {
        self.report.failure.get_or_insert(Failure::new(rule, detail));
    }
}
