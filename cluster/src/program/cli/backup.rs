//! The destination of the `backup` commands.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use platform::process::{self, Stream};

use super::{complain, say};
use crate::program::command::OutputError;

/// The argument of a `backup` command that names a new file, or standard output.
#[derive(Clone, Debug, clap::Args)]
pub struct BackupTarget {
    /// The file to create, which must not exist yet, or - for standard output
    file: PathBuf,
}

impl BackupTarget {
    fn is_stream(&self) -> bool {
        self.file == Path::new("-")
    }

    /// Writes the backup with `write`. A file appears only when it is complete.
    ///
    /// # Errors
    /// Fails if the file exists, if the backup would go to a terminal or into a journal, if `write` fails, or on an I/O error.
    pub fn write<T, E: From<io::Error>>(
        &self,
        write: impl FnOnce(&mut dyn Write) -> Result<T, E>,
    ) -> Result<T, E> {
        if !self.is_stream() {
            if wal::Wal::exists(platform::fs::parent(&self.file))? {
                let problem = "its directory is a node's journal, expected any other directory";
                return Err(io::Error::other(problem).into());
            }
            return platform::fs::create_atomically(&self.file, "backup", |file| write(file));
        }
        if !platform::is_simulated() && io::stdout().is_terminal() {
            return Err(io::Error::other("it is a terminal, expected a pipe or a file").into());
        }
        write(&mut Output)
    }

    /// Returns the context for an error of [`write`](Self::write).
    pub fn failure(&self) -> String {
        match self.is_stream() {
            true => "standard output has no complete backup".to_owned(),
            false => format!("{} was not written", self.file.display()),
        }
    }

    /// Prints `summary` on the standard stream that does not carry the backup.
    ///
    /// # Errors
    /// Fails like [`print`](super::print()).
    pub fn report(&self, summary: impl Display) -> Result<(), OutputError> {
        if !self.is_stream() {
            return say!("{summary}");
        }
        complain!("{summary}");
        Ok(())
    }
}

struct Output;

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        process::print(Stream::Output, bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
