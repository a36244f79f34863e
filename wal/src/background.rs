//! Background jobs that run alongside the thread that owns the log.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crate::files::Files;

/// A running or finished job, as returned by [`Files::beside`](crate::Files::beside). Dropping the handle detaches the
/// job and discards the result.
#[derive(Debug)]
pub struct BackgroundJob<T>(Work<T>);

#[derive(Debug)]
enum Work<T> {
    Done(T),
    Running(platform::thread::JoinHandle<T>),
}

impl<T> BackgroundJob<T> {
    /// Creates a job that has already finished with `result`.
    pub fn done(result: T) -> Self {
        Self(Work::Done(result))
    }

    /// Creates a job that runs on `thread`.
    pub fn running(thread: JoinHandle<T>) -> Self {
        Self::on(thread.into())
    }

    pub(crate) fn on(thread: platform::thread::JoinHandle<T>) -> Self {
        Self(Work::Running(thread))
    }

    /// Returns `true` if the job has finished, so that [`wait`](Self::wait) does not block.
    pub fn is_done(&self) -> bool {
        match &self.0 {
            Work::Done(_) => true,
            Work::Running(thread) => thread.is_finished(),
        }
    }

    /// Waits for the job to finish and returns the result.
    ///
    /// # Panics
    /// If the job panicked, the panic is resumed on the calling thread.
    pub fn wait(self) -> T {
        match self.0 {
            Work::Done(result) => result,
            Work::Running(thread) => {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            }
        }
    }
}

/// A background job in a log's directory. Dropping the handle stops the job and waits for it, because nothing may write
/// to the directory once the log's lock is released.
pub(crate) struct StoppableJob<T> {
    work: Option<BackgroundJob<T>>,
    /// Set to cancel the job.
    stop: Arc<AtomicBool>,
}

impl<T: Send + 'static> StoppableJob<T> {
    /// Starts `work`, which must check the stop flag periodically.
    pub(crate) fn begin<F: Files>(
        files: &mut F,
        work: impl FnOnce(&mut F, &AtomicBool) -> T + Send + 'static,
    ) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let work = files.beside(move |files| work(files, &stopped))?;
        Ok(Self { work: Some(work), stop })
    }
}

impl<T> StoppableJob<T> {
    pub(crate) fn is_done(&self) -> bool {
        self.work.as_ref().is_none_or(BackgroundJob::is_done)
    }

    /// Waits for the job to finish and returns the result, or `None` if the result was already taken.
    pub(crate) fn wait(&mut self) -> Option<T> {
        self.work.take().map(BackgroundJob::wait)
    }
}

impl<T> Drop for StoppableJob<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Resuming the job's panic here would abort a thread that is already panicking.
        if let Some(BackgroundJob(Work::Running(thread))) = self.work.take() {
            let _ = thread.join();
        }
    }
}
