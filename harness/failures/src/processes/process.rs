//! Starts the process of a node, and reads its log.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use testkit::{Process, ProcessExt};

/// The command that starts a program. The program does not inherit any environment variables.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Launch {
    /// The path of the executable.
    pub program: PathBuf,
    /// The arguments.
    pub args: Vec<OsString>,
    /// The complete environment.
    pub env: Vec<(OsString, OsString)>,
}

/// Starts `launch` through the wrapper programs in `prefix`, each of which executes the next. Standard output and
/// standard error are appended to the file `log`.
pub(super) fn spawn(prefix: &[String], launch: &Launch, log: &Path) -> io::Result<Process> {
    let mut words = prefix.iter().map(OsStr::new).chain([launch.program.as_os_str()]);
    let first = words.next().ok_or(io::ErrorKind::InvalidInput)?;
    let log = File::options().create(true).append(true).open(log)?;
    let mut command = Command::new(first);
    command.args(words).args(&launch.args).env_clear().envs(launch.env.iter().cloned());
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Process::try_start(&mut command)
}

/// The maximum number of bytes shown of a process's output.
const TAIL_MAX: u64 = 2_048;

/// Returns the end of the file `log`, or an empty string if the file cannot be read.
pub(super) fn tail(log: &Path) -> String {
    let read = || -> io::Result<String> {
        let mut file = File::open(log)?;
        let len = file.metadata()?.len();
        file.seek(SeekFrom::Start(len.saturating_sub(TAIL_MAX)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    read().unwrap_or_default()
}
