//! Builds the program in each pattern's README outside the checkout, runs three copies, and kills one.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use launcher::{cargo, root, say, step};
use testkit::{LONG, Ports, Process, ProcessExt};

use super::builds::{Builds, unoptimised};
use crate::metadata::PATTERNS;
use crate::package;

const LINES_MAX: usize = 30;
const POLL: Duration = Duration::from_millis(50);
const MANIFEST: &str = "[workspace]
[package]
name = 'first-programs'
edition = '2024'
[dependencies]
anyhow = '1'
serde = { version = '1', features = ['derive'] }
tokio = { version = '1', features = ['macros', 'rt-multi-thread', 'time'] }
";

/// Checks the programs against the `packages`, and against the git URL of the current commit.
pub(super) fn check(builds: &Builds, packages: &Path) -> anyhow::Result<()> {
    check_with(builds, "the packages", |name| {
        let path = packages.join(package::directory_of(name));
        format!(
            "{}{name} = {{ path = '{}', features = ['net'] }}\n",
            package::PREFIX,
            path.display()
        )
    })?;
    check_with(builds, "the git URL", |name| {
        format!("{name} = {{ git = 'file://{}', features = ['net'] }}\n", root().display())
    })
}

fn check_with(
    builds: &Builds,
    source: &str,
    dependency: impl Fn(&str) -> String,
) -> anyhow::Result<()> {
    let (project, target) = (tempfile::tempdir()?, builds.target.join("dependents"));
    let project = project.path();
    fs::create_dir_all(project.join("src/bin"))?;
    fs::write(
        project.join("Cargo.toml"),
        MANIFEST.to_owned() + &PATTERNS.map(dependency).concat(),
    )?;
    fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock"))?;
    for name in PATTERNS {
        let program = program_of(name).with_context(|| format!("{name}/README.md"))?;
        fs::write(project.join(format!("src/bin/first-{name}.rs")), program)?;
    }
    let mut build = cargo(&["build", "--quiet", "--target-dir"]);
    build.arg(&target).current_dir(project);
    step(&format!("the first programs, from {source}"), unoptimised(&mut build))?;
    for name in PATTERNS {
        survives_a_kill(&target.join(format!("debug/first-{name}")), &project.join(name))
            .with_context(|| format!("the program in {name}/README.md, from {source}"))?;
        say!("{name}: two of three processes continue")?;
    }
    Ok(())
}

/// Returns the first Rust example in the README of the crate `name`.
fn program_of(name: &str) -> anyhow::Result<String> {
    let readme = fs::read_to_string(root().join(name).join("README.md"))?;
    let block = readme.split("```").find(|block| block.starts_with("rust"));
    let (_, program) = block.and_then(|it| it.split_once('\n')).context("there is no example")?;
    let lines = program.lines().count();
    ensure!(lines <= LINES_MAX, "the example has {lines} lines, which is more than {LINES_MAX}");
    Ok(program.to_owned())
}

/// Each program prints lines that contain a count or a fencing token. Kills the copy that has printed the highest
/// number, and waits for higher numbers from another copy.
fn survives_a_kill(program: &Path, folder: &Path) -> anyhow::Result<()> {
    fs::create_dir(folder)?;
    let ports = Ports::reserve(3)?;
    let nodes = [0, 1, 2].map(|copy| format!("{}={}", copy + 1, ports.address(copy))).join(",");
    let log = |copy: usize| folder.join(format!("{copy}.log"));
    let mut copies = Vec::new();
    for copy in 0..3 {
        let mut command = Command::new(program);
        command.arg((copy + 1).to_string()).arg(&nodes).current_dir(folder);
        command.env("DLOCK_URL", format!("file://{}", folder.display()));
        copies.push(Process::try_start(command.stdout(File::create(log(copy))?))?);
    }
    let numbers = |copy| -> Vec<u64> {
        let text = fs::read_to_string(log(copy)).unwrap_or_default();
        text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok()).collect()
    };
    // The first of two lines may report an operation from before the kill.
    let await_progress = |beyond: Option<u64>| {
        let deadline = Instant::now() + LONG;
        while (0..3)
            .all(|copy| numbers(copy).into_iter().filter(|&it| Some(it) > beyond).count() < 2)
        {
            ensure!(Instant::now() < deadline, "no copy makes progress");
            std::thread::sleep(POLL);
        }
        Ok(())
    };
    await_progress(None)?;
    let active = (0..3).max_by_key(|&copy| numbers(copy).pop()).unwrap_or_default();
    copies[active].kill();
    await_progress((0..3).flat_map(numbers).max()).context("after the kill")
}
