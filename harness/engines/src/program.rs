//! Finds and runs installed programs.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::error::{Error, Result};

/// A program, and the command that installs it.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    pub(crate) name: &'static str,
    pub(crate) install: &'static str,
}

pub(crate) const CURL: Program = Program { name: "curl", install: "apt-get install curl" };

/// Runs another program with a shifted wall clock.
pub const FAKETIME: Program = Program { name: "faketime", install: "apt-get install faketime" };

impl Program {
    /// Searches Debian's PostgreSQL directories, `PATH` and `/usr/sbin` for the program.
    pub fn find(self) -> Result<PathBuf> {
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        versions
            .map(|version| version.path().join("bin").join(self.name))
            .find(|file| file.is_file())
            .or_else(|| testkit::program::find(self.name))
            .ok_or(Error::Missing { program: self.name, install: self.install })
    }
}

/// Runs `command` to completion and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if !output.status.success() {
        return Err(Error::Failed(format!("{command:?} failed: {stderr}{stdout}")));
    }
    Ok(stdout.into_owned())
}

/// Returns a command that requests `url`, and fails on an HTTP error.
pub(crate) fn curl(url: &str) -> Result<Command> {
    let mut command = Command::new(CURL.find()?);
    command.env_clear().args(["-q", "-sS", "--fail-with-body", "--max-time", "30", url]);
    Ok(command)
}
