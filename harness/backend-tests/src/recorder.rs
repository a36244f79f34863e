//! The file in which the clients record the workload of `lock-tasks`, with one line of JSON for each event.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use failures::checkers::guarantee::{Guarantee, Violation};
use lock_tasks::{Breach, Event, History, Recorder, Rule};
use rustix::time::{ClockId, clock_gettime};

pub(crate) struct FileRecorder(File);

impl FileRecorder {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::options().append(true).open(path).map(Self)
    }
}

impl Recorder for FileRecorder {
    fn now(&self) -> Duration {
        now()
    }

    fn record(&self, event: Event) {
        // The leading break ends the line of a process that was killed while it wrote.
        let line = format!("\n{}", serde_json::json!(event));
        (&self.0).write_all(line.as_bytes()).expect("the recording is writable");
    }
}

pub(crate) fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// Returns the violations in a recording. `deaths` lists the process ids whose leases ended with them, and the times.
pub(crate) fn judge(path: &Path, deaths: &[(u32, Duration)]) -> Vec<Violation> {
    let (text, mut history) = (fs::read_to_string(path).unwrap_or_default(), History::default());
    text.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .for_each(|event| history.add(event));
    deaths.iter().for_each(|(process, at)| history.end_leases(&process.to_string(), *at));
    let violation = |Breach { rule, detail, .. }| {
        let guarantee = match rule {
            Rule::Tokens => Guarantee::FencedMutualExclusion,
            Rule::Observation => Guarantee::Linearizability,
            Rule::Errors => Guarantee::Availability,
            _ => Guarantee::LeaseExclusion,
        };
        Violation::new(guarantee, format!("{}: {detail}", rule.headline()))
    };
    let idle = (history.grants() == 0)
        .then(|| Violation::new(Guarantee::Availability, "the mixed workload acquired no lock"));
    history.check(false).into_iter().map(violation).chain(idle).collect()
}
