//! `cargo xtask package`: packages the crates so that they can be installed without this repository, or published.
//!
//! The names of the workspace's packages are taken on crates.io, but git dependencies refer to them. Only the packaged
//! copies therefore get a prefix. Their libraries and programs keep their names.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, ensure};
use launcher::{cargo, root, say, step};
use toml::{Table, Value};

/// Package the crates into a directory from which they can be installed without this repository.
#[derive(clap::Args)]
pub struct Args {
    /// The output directory, which is created if necessary
    folder: PathBuf,
}

pub(crate) const PREFIX: &str = "coord-";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The crates to package: the patterns, their dependencies in this workspace, and the history checker.
const CRATES: [&str; 12] = [
    "calls",
    "cluster",
    "platform",
    "bully",
    "raft",
    "dlock",
    "dlock-client",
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
    let mut package = cargo(&["package", "--no-verify", "--exclude-lockfile", "--allow-dirty"]);
    package.args(CRATES.map(|name| ["--package", name]).as_flattened());
    step("packages", package.arg("--quiet").arg("--target-dir").arg(root().join("target")))?;
    for name in CRATES {
        let file = root().join(format!("target/package/{name}-{VERSION}.crate"));
        let directory = folder.join(directory_of(name));
        unpack(&file, &directory).with_context(|| directory.display().to_string())?;
    }
    let members = CRATES.map(directory_of);
    let workspace = format!("[workspace]\nresolver = \"3\"\nmembers = {members:?}\n");
    let manifest = folder.join("Cargo.toml");
    fs::write(&manifest, workspace).with_context(|| manifest.display().to_string())?;
    // Pin the dependency versions that the tests use. Cargo prunes the entries that only the other crates need.
    fs::copy(root().join("Cargo.lock"), folder.join("Cargo.lock")).context("Cargo.lock")?;
    let mut lock = cargo(&["metadata", "--quiet", "--format-version", "1", "--manifest-path"]);
    step("versions", lock.arg(&manifest).stdout(Stdio::null()))?;
    Ok(folder.join(directory_of("raft")))
}

pub(crate) fn directory_of(name: &str) -> String {
    format!("{name}-{VERSION}")
}

/// Unpacks a `.crate` file as a package with the prefix.
fn unpack(file: &Path, directory: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(directory)?;
    let mut tar = Command::new("tar");
    // The archives have a fixed modification time, with which cargo would reuse the build of an earlier package.
    tar.arg("-m");
    // Cargo refuses to package these files again.
    tar.args([
        "--exclude=Cargo.toml.orig",
        "--exclude=.cargo_vcs_info.json",
        "--strip-components=1",
    ]);
    let status =
        tar.arg("-xzf").arg(file).arg("-C").arg(directory).status().context("cannot start tar")?;
    ensure!(status.success(), "{} cannot be unpacked ({status})", file.display());
    for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
        fs::copy(root().join(licence), directory.join(licence))?;
    }
    let path = directory.join("Cargo.toml");
    let mut manifest: Table = fs::read_to_string(&path)?.parse()?;
    let name = &mut manifest["package"]["name"];
    *name = format!("{PREFIX}{}", name.as_str().context("the package has no name")?).into();
    redirect_dependencies(&mut manifest);
    Ok(fs::write(path, manifest.to_string())?)
}

/// Makes all dependencies on [`CRATES`] refer to their packaged copies, including those for specific targets.
fn redirect_dependencies(table: &mut Table) {
    for (key, value) in table {
        let Value::Table(section) = value else { continue };
        if !key.ends_with("dependencies") {
            redirect_dependencies(section);
            continue;
        }
        for name in CRATES {
            if let Some(Value::Table(dependency)) = section.get_mut(name) {
                dependency.insert("package".into(), format!("{PREFIX}{name}").into());
                dependency.insert("path".into(), format!("../{}", directory_of(name)).into());
            }
        }
    }
}
