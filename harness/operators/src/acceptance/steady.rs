//! A client that checks the service while a test changes the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use cluster::Rng;
use platform::thread::sleep;

use super::{Outcome, Tester};
use crate::clients::{Application, Connection};
use crate::site::{SECOND, Site};

pub(super) struct SteadyClient {
    application: Application,
    is_over: Arc<AtomicBool>,
}

impl SteadyClient {
    /// Starts to make calls. One must succeed at least every `pause_max`, and all must succeed unless they `may_fail`.
    pub(super) fn start(tester: &mut Tester, pause_max: Duration, may_fail: bool) -> Self {
        let (is_over, rng) = (Arc::new(AtomicBool::new(false)), tester.rng.fork(0));
        let stops = Arc::clone(&is_over);
        let application = Application::start(&tester.site, move |site| {
            keep_calling(site, rng, &stops, pause_max, may_fail)
        });
        Self { application, is_over }
    }

    pub(super) fn finish(self) -> Outcome {
        self.is_over.store(true, Ordering::Relaxed);
        self.application.finish()
    }
}

fn keep_calling(
    site: &Site,
    mut rng: Rng,
    is_over: &AtomicBool,
    pause_max: Duration,
    may_fail: bool,
) -> Outcome {
    let (connection, name) =
        (Connection::open(site, &site.contacts(0))?, format!("steady-{:x}", rng.next()));
    let mut last = platform::now();
    for number in 0.. {
        match connection.touch(site, &format!("{name}-{number}"), 1) {
            Ok(()) if is_over.load(Ordering::Relaxed) => break,
            Ok(()) => last = platform::now(),
            Err(error) if !may_fail => return Err(error),
            Err(_) => {}
        }
        sleep(SECOND / 20);
        let pause = platform::since(last);
        ensure!(pause <= pause_max, "no call has succeeded for {pause:?}");
    }
    // The client must have stopped waiting for an absent node.
    let begun = platform::now();
    (0..8).try_for_each(|number| connection.touch(site, &format!("{name}-late-{number}"), 1))?;
    let mean = platform::since(begun) / 8;
    ensure!(mean < SECOND / 2, "in the end, a call takes {mean:?} on average");
    Ok(())
}
