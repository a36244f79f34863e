//! The outcome of a run.

use std::time::Duration;

use machines::World;

use crate::failure::Failure;

/// The outcome of a run.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The first violation, if there was one.
    pub failure: Option<Failure>,
    /// The operator's commands and the events between them, with their times.
    pub transcript: Vec<(Duration, String)>,
    /// The log lines of all processes.
    pub log: Vec<(Duration, String)>,
    /// The number of mistakes that the operator made.
    pub mistakes: usize,
    /// The number of client operations that succeeded.
    pub operations: u64,
    /// The virtual duration.
    pub elapsed: Duration,
    /// A hash of the schedule, which is equal for equal runs.
    pub digest: u64,
}

impl Report {
    /// Runs `main` as the only process of a new world, and completes its report.
    pub(crate) fn of_process(
        seed: u64,
        main: impl FnOnce(&World) -> Self + Send + 'static,
    ) -> Self {
        Self::of(seed, move |world| {
            let (own, (sender, report)) = (world.clone(), crossbeam_channel::bounded(1));
            let main = move || u8::from(sender.send(main(&own)).is_err());
            world.add_machine().spawn(&["application"], main).wait(Duration::from_hours(1));
            let report = report.try_recv().unwrap_or_else(|_| Self {
                failure: Some(Failure::new("a thread hangs", "the application does not finish")),
                ..Self::default()
            });
            Self { failure: Failure::of_panic(world).or(report.failure), ..report }
        })
    }

    /// Runs `control` in a new world, and completes its report.
    pub(crate) fn of(seed: u64, control: impl FnOnce(&World) -> Self + Send + 'static) -> Self {
        crate::telemetry::install();
        match machines::simulate(seed, control) {
            Ok(run) => {
                Self { log: run.log, elapsed: run.elapsed, digest: run.digest, ..run.output }
            }
            Err(stuck) => Self {
                failure: Some(Failure::new("a thread hangs", stuck.to_string())),
                ..Self::default()
            },
        }
    }
}
