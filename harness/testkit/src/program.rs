//! Checks for external programs that the tests of the binaries need.

use std::io::Write as _;
use std::process::Command;

/// Returns `true` if `program` is installed.
///
/// If the program is missing, prints a notice so that the test can be skipped, or panics if `CI_REQUIRE_ENGINES` is
/// set.
#[track_caller]
pub(crate) fn has(program: &str) -> bool {
    let there = Command::new(program).arg("--version").output().is_ok();
    if !there {
        let required = std::env::var_os("CI_REQUIRE_ENGINES").is_some();
        assert!(!required, "{program} not found, and CI_REQUIRE_ENGINES is set");
        // Avoid `println!`, whose output is captured and hidden when a test passes.
        let _ = writeln!(std::io::stderr(), "skipped: {program} not found");
    }
    there
}
