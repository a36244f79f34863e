//! A running program with line-based input and output, and timeouts on both.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

/// A student's program and the settings for running it.
#[derive(Clone, Debug)]
pub struct Program {
    /// The shell command that starts the program.
    pub command: String,
    /// The real-time timeout for a reply to `init` or to a tick.
    pub patience: Duration,
}

/// The maximum length of an output line, and of the input that a program has not read.
const BYTES_MAX: usize = 16 << 20;

/// A running program. Dropping it kills it.
pub(super) struct Process {
    child: Child,
    /// The program's standard input and output. Unlike a pipe, a socket supports timeouts.
    stream: BufReader<UnixStream>,
    /// The beginning of a line that the program has not finished.
    partial: Vec<u8>,
    /// The input that did not fit into the socket buffer.
    unsent: Vec<u8>,
    patience: Duration,
}

impl Process {
    /// Starts `program`, appending its standard error output to the file at `log`.
    pub(super) fn start(program: &Program, log: &Path) -> io::Result<Self> {
        let patience = program.patience;
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(patience))?;
        ours.set_write_timeout(Some(patience))?;
        let log = File::options().create(true).append(true).open(log)?;
        // The shell parses the command and then replaces itself with the program, so no intermediate process remains.
        let child = Command::new("sh")
            .args(["-c", &format!("exec {}", program.command)])
            // Fix the iteration order of Python's string sets, so that a seed replays.
            .env("PYTHONHASHSEED", "0")
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .stderr(log)
            .spawn()?;
        Ok(Self {
            child,
            stream: BufReader::new(ours),
            partial: Vec::new(),
            unsent: Vec::new(),
            patience,
        })
    }

    /// Changes the timeout for reads.
    pub(super) fn set_patience(&mut self, patience: Duration) -> io::Result<()> {
        self.patience = patience;
        self.stream.get_ref().set_read_timeout(Some(patience))
    }

    /// Makes [`Self::try_read`] and [`Self::try_write`] return without waiting for the program.
    pub(super) fn set_nonblocking(&mut self) -> Result<(), String> {
        self.stream.get_ref().set_nonblocking(true).map_err(|error| self.describe(&error))
    }

    /// Writes `lines`, each of which ends with a line feed.
    ///
    /// # Errors
    /// Returns a description of the failure if the program does not read the lines.
    pub(super) fn write(&mut self, lines: &str) -> Result<(), String> {
        self.try_write(lines)?;
        if self.unsent.is_empty() { Ok(()) } else { Err(self.hangs("does not read its input")) }
    }

    /// Like [`Self::write`], but keeps the bytes that the program does not accept in time for the next call.
    pub(super) fn try_write(&mut self, lines: &str) -> Result<(), String> {
        if self.unsent.len() > BYTES_MAX {
            return Err(format!("has left more than {} MiB of input unread", BYTES_MAX >> 20));
        }
        self.unsent.extend_from_slice(lines.as_bytes());
        while !self.unsent.is_empty() {
            match self.stream.get_mut().write(&self.unsent) {
                Ok(count) => drop(self.unsent.drain(..count)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(self.describe(&error)),
            }
        }
        Ok(())
    }

    /// Reads the next line, without its line feed.
    ///
    /// # Errors
    /// Returns a description of the failure if the program does not write a valid line.
    pub(super) fn read(&mut self) -> Result<String, String> {
        self.try_read()?.ok_or_else(|| self.hangs("does not answer"))
    }

    /// Like [`Self::read`], but returns `None` if the program does not finish a line in time.
    pub(super) fn try_read(&mut self) -> Result<Option<String>, String> {
        let room = (BYTES_MAX - self.partial.len()) as u64;
        match (&mut self.stream).take(room).read_until(b'\n', &mut self.partial) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            Err(error) => return Err(self.describe(&error)),
        }
        if self.partial.pop_if(|last| *last == b'\n').is_some() {
            let line = String::from_utf8(std::mem::take(&mut self.partial));
            return line.map(Some).map_err(|_| "wrote bytes that are not UTF-8".to_owned());
        }
        if self.partial.len() == BYTES_MAX {
            return Err(format!("wrote a line of more than {} MiB", BYTES_MAX >> 20));
        }
        Err(self.end())
    }

    /// Describes a timeout.
    fn hangs(&self, what: &str) -> String {
        format!(
            "{what} within {:?}: it may be blocked, sleeping or in an endless loop",
            self.patience
        )
    }

    /// Describes a failed read or write.
    fn describe(&mut self, error: &io::Error) -> String {
        match error.kind() {
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => self.end(),
            _ => format!("failed with an I/O error: {error}"),
        }
    }

    /// Describes how the program exited. Called after the program has closed its output.
    fn end(&mut self) -> String {
        // The program may have closed its output and kept running.
        let _ = self.child.kill();
        match self.child.wait() {
            Ok(status) => format!("ended by itself ({status})"),
            Err(error) => format!("ended by itself ({error})"),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
