//! Reruns a command in a build of this program with more features.

use std::process::ExitCode;

use anyhow::Context;

/// Rebuilds this program with `feature` and the default features, and reruns it with the same arguments.
///
/// # Errors
///
/// Fails if cargo cannot be started.
pub(crate) fn again_with(feature: &str) -> anyhow::Result<ExitCode> {
    // Keep this build's features, so that only the workspace's own crates are rebuilt.
    let rivals = if cfg!(feature = "rivals") { ",rivals" } else { "" };
    launcher::xtask(&format!("default,{feature}{rivals}")).context("cannot start cargo")
}
