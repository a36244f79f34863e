//! Runs the `scheduler` example in processes that are paused and killed.

#[path = "../../examples/scheduler/jobs.rs"]
mod jobs;
#[path = "../../examples/scheduler/results.rs"]
mod results;

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use engines::Process;
use jobs::JOBS;
use results::Results;
use testkit::LONG;

use crate::processes::{child, child_url, report};
use crate::support::connect;

const SCHEDULERS: usize = 4;

/// A job consists of reporting `working` and reading a line. It ignores its guard, so only fencing protects its result.
#[test]
fn scheduler_process() {
    let Some(url) = child_url() else { return };
    let locks = connect(&url).with_ttl(Duration::from_secs(3));
    let rejected = jobs::run(&locks, &Results::open(".").unwrap(), |_, _| {
        report("working");
        std::io::stdin().read_line(&mut String::new()).unwrap();
    });
    report(rejected.unwrap());
}

struct Schedulers {
    processes: Vec<(Process, UnixStream)>,
    reports: mpsc::Receiver<(usize, String)>,
}

impl Schedulers {
    fn start(url: &str, results: &Path) -> Self {
        let (sender, reports) = mpsc::channel();
        let start = |index| {
            let (ours, theirs) = UnixStream::pair().unwrap();
            let mut command = child(&[], "scheduler::scheduler_process", url);
            command.stdin(OwnedFd::from(theirs.try_clone().unwrap())).stderr(OwnedFd::from(theirs));
            command.current_dir(results);
            let (sender, lines) =
                (sender.clone(), BufReader::new(ours.try_clone().unwrap()).lines());
            std::thread::spawn(move || {
                lines.map_while(Result::ok).try_for_each(|line| sender.send((index, line)))
            });
            (Process::spawn(command).unwrap(), ours)
        };
        Self { processes: (0..SCHEDULERS).map(start).collect(), reports }
    }

    fn next_report(&self) -> (usize, String) {
        self.reports.recv_timeout(LONG).expect("the schedulers make progress")
    }

    /// Panics with the output of a scheduler that has failed, which starts with `first`.
    fn fail(&self, first: String) -> ! {
        let rest = std::iter::from_fn(|| Some(self.reports.recv_timeout(LONG / 60).ok()?.1));
        panic!("a scheduler failed: {first}\n{}", Vec::from_iter(rest).join("\n"));
    }

    fn finish_job(&self, scheduler: usize) {
        writeln!(&self.processes[scheduler].1).unwrap();
    }

    /// Lets `count` jobs finish, and returns a scheduler that is in the middle of another job.
    fn interrupt_after(&self, count: usize) -> usize {
        let working = || {
            let (scheduler, report) = self.next_report();
            if report == "working" { scheduler } else { self.fail(report) }
        };
        (0..count).for_each(|_| self.finish_job(working()));
        working()
    }

    /// Lets jobs finish until a scheduler exits, and returns the number of its rejected results.
    fn await_exit(&self) -> usize {
        loop {
            match self.next_report() {
                (scheduler, report) if report == "working" => self.finish_job(scheduler),
                (_, report) => return report.parse().unwrap_or_else(|_| self.fail(report)),
            }
        }
    }
}

/// Pauses one scheduler in a job until all jobs are done, kills another in a job, and crashes the engine.
pub(crate) fn jobs_run_exactly_once(url: &str, crash_engine: impl FnOnce()) {
    let directory = tempfile::tempdir().unwrap();
    let mut schedulers = Schedulers::start(url, directory.path());

    let paused = schedulers.interrupt_after(JOBS / 10);
    // A process that is paused during a request to the `file:` backend blocks the others, so pause between requests.
    let gate = url.strip_prefix("file:").map(|path| File::open(path).unwrap());
    gate.iter().for_each(|gate| gate.lock().unwrap());
    schedulers.processes[paused].0.pause();
    drop(gate);

    let killed = schedulers.interrupt_after(JOBS / 10);
    schedulers.processes[killed].0.kill();

    let running = schedulers.interrupt_after(JOBS / 10);
    schedulers.finish_job(running);
    crash_engine();
    for _ in 0..SCHEDULERS - 2 {
        schedulers.await_exit();
    }

    schedulers.processes[paused].0.resume();
    schedulers.finish_job(paused);
    assert!(schedulers.await_exit() > 0, "the paused scheduler's result was accepted");
    let results = Results::open(directory.path()).unwrap();
    for job in 0..JOBS {
        assert_eq!(results.count(job).unwrap(), 1, "the number of results of job {job}");
    }
}
