//! Progress reporting: a bar on a terminal, and a periodic line elsewhere, such as in a CI log.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster::command::complain;
use indicatif::{ProgressBar, ProgressStyle};

/// The interval between progress lines when there is no terminal.
const SILENCE: Duration = Duration::from_secs(15);

pub(crate) struct Progress {
    runs: u64,
    start: Instant,
    done: AtomicU64,
    /// The number of intervals that had elapsed when the last line was printed.
    lines: AtomicU64,
    bar: Option<ProgressBar>,
}

impl Progress {
    /// Starts tracking the progress of `runs` runs.
    pub(crate) fn new(runs: u64) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template("{bar:40} {pos}/{len} runs, {eta} left");
            ProgressBar::new(runs).with_style(style.expect("the template is well formed"))
        });
        let (done, lines) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { runs, start: Instant::now(), done, lines, bar }
    }

    /// Records a completed run. Called from several threads.
    pub(crate) fn step(&self) {
        let done = self.done.fetch_add(1, Ordering::Relaxed) + 1;
        if let Some(bar) = &self.bar {
            return bar.inc(1);
        }
        let due = self.start.elapsed().as_secs() / SILENCE.as_secs();
        if self.lines.fetch_max(due, Ordering::Relaxed) < due {
            complain!("{done} of {} runs", self.runs);
        }
    }

    /// Prints a line without disturbing the bar.
    pub(crate) fn note(&self, line: &str) {
        match &self.bar {
            Some(bar) => bar.println(line),
            None => complain!("{line}"),
        }
    }

    pub(crate) fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
