//! `cargo xtask package`: packages the crates so that they can be installed without this repository.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, ensure};
use launcher::{cargo, root, say, step};

/// Package the crates into a directory from which they can be installed without this repository.
#[derive(clap::Args)]
pub struct Args {
    /// The output directory, which is created if necessary
    folder: PathBuf,
}

/// The crates to package: the patterns, their dependencies in this workspace, and the history checker.
const CRATES: [&str; 10] = [
    "cluster",
    "platform",
    "bully",
    "raft",
    "dlock",
    "quorum",
    "resp",
    "wal",
    "linearizability",
    "raft-test",
];

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let raft = write(&args.folder)?;
    say!("To install a program: cargo install --locked --path {} --features cli", raft.display())?;
    Ok(ExitCode::SUCCESS)
}

/// Packages the crates and unpacks them in `folder`. Returns the directory of `raft`.
pub(crate) fn write(folder: &Path) -> anyhow::Result<PathBuf> {
    let version = env!("CARGO_PKG_VERSION");
    let mut package = cargo(&["package", "--no-verify", "--exclude-lockfile", "--allow-dirty"]);
    package.args(CRATES.map(|name| ["--package", name]).as_flattened());
    step("packages", package.arg("--quiet").arg("--target-dir").arg(root().join("target")))?;
    std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    for name in CRATES {
        let file = root().join(format!("target/package/{name}-{version}.crate"));
        let unpacked = Command::new("tar").arg("-xzf").arg(&file).arg("-C").arg(folder).status();
        let unpacked = unpacked.context("cannot start tar")?;
        ensure!(unpacked.success(), "{} cannot be unpacked ({unpacked})", file.display());
    }
    // The packages depend on each other by version. Without a patch, cargo would use the unrelated crates of the same
    // names on crates.io.
    let members = CRATES.map(|name| format!("\"{name}-{version}\"")).join(", ");
    let patches = CRATES.map(|name| format!("{name} = {{ path = \"{name}-{version}\" }}\n"));
    let workspace = format!(
        "[workspace]\nresolver = \"3\"\nmembers = [{members}]\n\n[patch.crates-io]\n{}",
        patches.concat()
    );
    let manifest = folder.join("Cargo.toml");
    std::fs::write(&manifest, workspace).with_context(|| manifest.display().to_string())?;
    // Pin the dependency versions that the tests use. Cargo prunes the entries that only the other crates need.
    std::fs::copy(root().join("Cargo.lock"), folder.join("Cargo.lock")).context("Cargo.lock")?;
    let mut lock = cargo(&["metadata", "--quiet", "--format-version", "1", "--manifest-path"]);
    step("versions", lock.arg(&manifest).stdout(Stdio::null()))?;
    Ok(folder.join(format!("raft-{version}")))
}
