//! The steps that check compatibility with earlier releases.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use launcher::{root, say, step};

use super::builds::{Builds, command, unoptimised};
use crate::api;

/// The commit of the previous release.
pub(super) const PREVIOUS: &str = "7e28fff";
/// The commit of the oldest release from which a cluster upgrades without stopping.
pub(super) const OLDEST_ROLLING: &str = "410f52b";

/// The directory with data stored by earlier releases, and programs written against those releases.
const DATA: &str = "../shared/data";
/// The first port for the nodes that open the old data. It is outside the ranges of `testkit` and of ephemeral ports.
const FIRST_PORT: &str = "12000";

pub(super) fn api(_: &Builds) -> anyhow::Result<()> {
    ensure!(api::run(&api::Args::default())? == ExitCode::SUCCESS, "the released API has changed");
    Ok(())
}

pub(super) fn programs(builds: &Builds) -> anyhow::Result<()> {
    let Some(data) = data()? else { return Ok(()) };
    let mut build = command(data.join("programs/build"));
    build.arg(root()).arg(builds.target.join("dependents"));
    Ok(step("programs of earlier releases", unoptimised(&mut build))?)
}

pub(super) fn archives(builds: &Builds) -> anyhow::Result<()> {
    let Some(data) = data()? else { return Ok(()) };
    let archives = archives_in(&data.join("stores"))?;
    let has_previous = archives.iter().any(|it| it.to_string_lossy().contains(PREVIOUS));
    ensure!(has_previous, "{DATA}/stores has no archive of {PREVIOUS}");
    for archive in archives {
        // Each directory has its own script, which runs the programs or builds a service against the workspace.
        let mut check = command(archive.with_file_name("check"));
        check.arg(&archive).arg(FIRST_PORT).env("BIN", builds.programs());
        check.env("WORKSPACE", root()).env("CARGO_TARGET_DIR", builds.target.join("dependents"));
        step(&archive.strip_prefix(&data)?.to_string_lossy(), unoptimised(&mut check))?;
    }
    Ok(())
}

pub(super) fn upgrades(builds: &Builds) -> anyhow::Result<()> {
    for release in [PREVIOUS, OLDEST_ROLLING] {
        let mut test = builds.cargo_test();
        test.arg("--tests").args(["--no-fail-fast", "previous_release"]);
        test.env("PREVIOUS_RELEASE_BIN", builds.programs_of(release));
        step(&format!("upgrades from {release}"), &mut test)?;
    }
    Ok(())
}

/// Returns the directory [`DATA`], or prints a notice if it is missing and not required.
fn data() -> anyhow::Result<Option<PathBuf>> {
    let data = root().join(DATA);
    if data.exists() {
        return Ok(Some(data));
    }
    ensure!(std::env::var_os("CI_REQUIRE_DATA").is_none(), "{DATA} is missing");
    say!("── skipped, because {DATA} is missing; see CONTRIBUTING.md")?;
    Ok(None)
}

/// Lists the archives in `directory` and its subdirectories.
fn archives_in(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut archives = Vec::new();
    for entry in directory.read_dir().with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            archives.extend(archives_in(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "xz") {
            archives.push(path);
        }
    }
    archives.sort();
    Ok(archives)
}
