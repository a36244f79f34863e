//! Records what the client has promised to its tasks. All times count from the start of the run.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::sync::Mutex;
use std::time::Duration;

use dlock::client::Mode;
use machines::World;
use platform::sync::lock;

use crate::failure::Failure;
use crate::report::Report;

/// The parameters of a request.
#[derive(Clone, Debug)]
pub(super) struct Terms {
    pub(super) names: Vec<String>,
    pub(super) mode: Mode,
    pub(super) ttl: Duration,
    pub(super) min_hold: Duration,
    pub(super) lock_delay: Duration,
}

pub(super) struct Hold {
    pub(super) owner: String,
    pub(super) terms: Terms,
    pub(super) token: u64,
    pub(super) asked: Duration,
    pub(super) granted: Duration,
    /// The latest validity that the guard has reported.
    pub(super) valid_until: Duration,
    /// The time at which the task gave up the lock, unless the lease had ended.
    pub(super) released: Option<Duration>,
    pub(super) is_lost: bool,
}

impl Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with token {} from {:.3?}", self.owner, self.token, self.granted)
    }
}

/// A call of `force_release`.
pub(super) struct Force {
    pub(super) name: String,
    pub(super) started: Duration,
    /// `Duration::MAX` until the call returns.
    pub(super) returned: Duration,
    /// The tokens of the evicted holders, or `None` if the outcome is unknown.
    pub(super) victims: Option<Vec<u64>>,
}

#[derive(Default)]
pub(super) struct History {
    /// The holds in the order of their grants.
    pub(super) holds: Vec<Hold>,
    pub(super) forces: Vec<Force>,
}

pub(super) struct Holds {
    world: World,
    history: Mutex<History>,
    report: Mutex<Report>,
    /// The processes whose tasks have all ended.
    done: Mutex<BTreeSet<usize>>,
}

impl Holds {
    pub(super) fn new(world: &World) -> Self {
        let (history, report, done) = Default::default();
        Self { world: world.clone(), history, report, done }
    }

    pub(super) fn now(&self) -> Duration {
        self.world.elapsed()
    }

    pub(super) fn note(&self, line: impl Display) {
        lock(&self.report).transcript.push((self.now(), line.to_string()));
    }

    pub(super) fn fail(&self, rule: &'static str, detail: impl Display) {
        lock(&self.report).failure.get_or_insert_with(|| Failure::new(rule, detail.to_string()));
    }

    pub(super) fn edit<T>(&self, edit: impl FnOnce(&mut History) -> T) -> T {
        edit(&mut lock(&self.history))
    }

    /// Records a grant, and returns the index of its hold.
    pub(super) fn grant(&self, owner: &str, terms: Terms, asked: Duration, token: u64) -> usize {
        self.note(format_args!("{owner} gets token {token} for {terms:.1?}"));
        lock(&self.report).operations += 1;
        let (owner, granted) = (owner.to_owned(), self.now());
        let holds = &mut lock(&self.history).holds;
        holds.push(Hold {
            owner,
            terms,
            token,
            asked,
            granted,
            valid_until: granted,
            released: None,
            is_lost: false,
        });
        holds.len() - 1
    }

    pub(super) fn set_done(&self, process: usize) {
        lock(&self.done).insert(process);
    }

    pub(super) fn is_done(&self, process: usize) -> bool {
        lock(&self.done).contains(&process)
    }

    pub(super) fn finish(&self) -> (History, Report) {
        (self.edit(std::mem::take), std::mem::take(&mut lock(&self.report)))
    }
}
