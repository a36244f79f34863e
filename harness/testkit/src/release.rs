//! Finds the programs of an earlier release, for the tests of upgrades.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path of `program` in the directory `PREVIOUS_RELEASE_BIN`, or prints a notice so that the test can be
/// skipped.
///
/// The name of the calling test must contain `previous_release`. That filter repeats the tests for each earlier release.
#[track_caller]
pub fn previous_release(program: &str) -> Option<PathBuf> {
    let Some(directory) = std::env::var_os("PREVIOUS_RELEASE_BIN") else {
        // Avoid `println!`, whose output is captured and hidden when a test passes.
        let _ = writeln!(std::io::stderr(), "skipped: PREVIOUS_RELEASE_BIN is not set");
        return None;
    };
    let path = Path::new(&directory).join(program);
    assert!(path.is_file(), "{} does not exist", path.display());
    Some(path)
}

/// Returns `true` if `program` keeps a roster, so that machines can join and leave while it runs.
#[track_caller]
pub fn has_roster(program: &Path) -> bool {
    let help = Command::new(program).args(["run", "--help"]).output().expect("it starts");
    assert!(help.status.success(), "{help:?}");
    String::from_utf8_lossy(&help.stdout).contains("--join")
}
