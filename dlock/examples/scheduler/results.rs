//! The resource that the locks protect: one file for each job, which checks fencing tokens.
//!
//! A file has the line `begin TOKEN` for each attempt, and `done TOKEN` for each result that took effect. A real service
//! would keep these in its database.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use dlock::FencingToken;

pub(super) struct Results(PathBuf);

impl Results {
    pub(super) fn open(directory: impl Into<PathBuf>) -> io::Result<Self> {
        let directory = directory.into();
        fs::create_dir_all(&directory).map(|()| Self(directory))
    }

    /// Returns the number of times that a job has taken effect.
    pub(super) fn count(&self, job: usize) -> io::Result<usize> {
        Ok(self.lock(job)?.1.matches("done").count())
    }

    /// Fences out earlier attempts. Returns `false` if the job is done or the token is stale.
    pub(super) fn begin(&self, job: usize, token: FencingToken) -> io::Result<bool> {
        let (file, log) = self.lock(job)?;
        append_if(!log.contains("done") && !is_stale(&log, token), file, "begin", token)
    }

    /// Stores the result of a job. Returns `false` if a later attempt has begun.
    pub(super) fn finish(&self, job: usize, token: FencingToken) -> io::Result<bool> {
        let (file, log) = self.lock(job)?;
        append_if(!is_stale(&log, token), file, "done", token)
    }

    /// Locks and reads a job's file, so that a check and the following write are atomic.
    fn lock(&self, job: usize) -> io::Result<(File, String)> {
        let path = self.0.join(job.to_string());
        let file = File::options().read(true).append(true).create(true).open(path)?;
        file.lock()?;
        let log = io::read_to_string(&file)?;
        Ok((file, log))
    }
}

fn is_stale(log: &str, token: FencingToken) -> bool {
    log.split_whitespace().filter_map(|word| word.parse().ok()).any(|seen: u64| seen > token.get())
}

fn append_if(
    is_allowed: bool,
    mut file: File,
    event: &str,
    token: FencingToken,
) -> io::Result<bool> {
    if is_allowed {
        file.write_all(format!("{event} {}\n", token.get()).as_bytes())?;
    }
    Ok(is_allowed)
}
