//! Finds the external programs that tests need.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

/// Returns `true` if `program` is installed.
///
/// If the program is missing, prints a notice so that the test can be skipped, or panics if `CI_REQUIRE_ENGINES` is
/// set.
#[track_caller]
pub fn has(program: &str) -> bool {
    let there = Command::new(program).arg("--version").output().is_ok();
    if !there {
        let required = std::env::var_os("CI_REQUIRE_ENGINES").is_some();
        assert!(!required, "{program} not found, and CI_REQUIRE_ENGINES is set");
        // Avoid `println!`, whose output is captured and hidden when a test passes.
        let _ = writeln!(std::io::stderr(), "skipped: {program} not found");
    }
    there
}

/// Searches `PATH` and `/usr/sbin` for `program`, and returns its absolute path.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin".into()])
        .filter_map(|directory| std::path::absolute(directory.join(program)).ok())
        .find(|file| file.is_file())
}
