//! Reads the JSON that cargo and rustdoc write.

use anyhow::{Context, ensure};
use launcher::cargo;
use serde_json::Value;

/// The crates of the patterns.
pub(crate) const PATTERNS: [&str; 4] = ["bully", "raft", "dlock", "quorum"];

/// Runs `cargo metadata` with `options` and returns its parsed output.
pub(crate) fn metadata(options: &[&str]) -> anyhow::Result<Value> {
    let output = cargo(&["metadata", "--format-version", "1"]).args(options).output();
    let output = output.context("cannot start cargo")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cargo metadata failed: {errors}");
    serde_json::from_slice(&output.stdout).context("the output of cargo metadata")
}

/// Returns the elements of a JSON array, or an empty iterator if `value` is not an array.
pub(crate) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the content of a JSON string, or `""` if `value` is not a string.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
