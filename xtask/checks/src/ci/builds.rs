//! The builds that several steps share.

use std::path::PathBuf;
use std::process::Command;
use std::{fmt, fs};

use anyhow::{Context, ensure};
use launcher::test::Scope;
use launcher::{as_from_a_shell, cargo, root, step};

use crate::metadata::{PATTERNS, metadata, text};

/// A build that finishes before the first real-time step starts. Builds run in this order. The tests come last,
/// because they share cargo's lock with the lints.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Build {
    /// An optimised `xtask`.
    Suite,
    /// The four programs of the release with this commit.
    Release(&'static str),
    /// The tests, and the programs that they run.
    Tests,
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Suite => "suite",
            Self::Release(commit) => commit,
            Self::Tests => "tests",
        })
    }
}

/// The configuration of the builds, and the locations of their output.
pub(super) struct Builds {
    pub(super) is_full: bool,
    /// Cargo's target directory.
    pub(super) target: PathBuf,
}

impl Builds {
    pub(super) fn new(is_full: bool) -> anyhow::Result<Self> {
        Ok(Self { is_full, target: text(&metadata(&["--no-deps"])?["target_directory"]).into() })
    }

    /// Returns the build that satisfies `need`. The default steps run the suite in the test build, because an
    /// optimised build would take longer than their runs.
    pub(super) fn provider(&self, need: Build) -> Build {
        if need == Build::Suite && !self.is_full { Build::Tests } else { need }
    }

    pub(super) fn build(&self, build: Build) -> anyhow::Result<()> {
        let mut command = match build {
            Build::Suite => {
                let mut build = cargo(&["build", "--package", "xtask", "--profile", "xtask"]);
                build.args(["--features", "mutants,browser"]);
                build
            }
            Build::Release(commit) => {
                let mut build = cargo(&["build", "--target-dir", "target"]);
                for name in PATTERNS {
                    build.args(["--package", name, "--features", &format!("{name}/cli")]);
                }
                let source = self.export(commit)?;
                if source.join("dlock/src/backend").exists() {
                    build.args([
                        "--features",
                        "dlock/postgres,dlock/redis,dlock/etcd,dlock/kubernetes",
                    ]);
                }
                unoptimised(&mut build).current_dir(source);
                build
            }
            Build::Tests => {
                let mut build = self.cargo_test();
                build.args(["--no-run", "--tests"]);
                build
            }
        };
        Ok(step(&format!("building {build}"), command.args(["--quiet", "--locked"]))?)
    }

    /// Exports the source of `commit` from git, and returns its directory.
    fn export(&self, commit: &str) -> anyhow::Result<PathBuf> {
        let source = self.target.join(commit);
        let archive = source.with_extension("tar");
        fs::create_dir_all(&source).with_context(|| source.display().to_string())?;
        step("git archive", command("git").args(["archive", commit, "--output"]).arg(&archive))
            .context("the upgrade tests need the complete git history")?;
        step("tar", command("tar").arg("-xf").arg(&archive).current_dir(&source))?;
        Ok(source)
    }

    /// Returns `cargo test` for [`Build::Tests`].
    pub(super) fn cargo_test(&self) -> Command {
        if self.is_full { Scope::All } else { Scope::Engines }.cargo_test()
    }

    /// Returns the directory with the programs of [`Build::Tests`].
    pub(super) fn programs(&self) -> PathBuf {
        self.target.join("debug")
    }

    /// Returns the directory with the programs of [`Build::Release`].
    pub(super) fn programs_of(&self, commit: &str) -> PathBuf {
        self.target.join(commit).join("target/debug")
    }

    /// Returns the program that runs the suite.
    pub(super) fn suite(&self) -> PathBuf {
        match self.provider(Build::Suite) {
            Build::Suite => self.target.join("xtask/xtask"),
            _ => self.programs().join("xtask"),
        }
    }
}

/// Returns a command that runs `program` in the workspace root.
pub(super) fn command(program: impl Into<PathBuf>) -> Command {
    let mut command = Command::new(program.into());
    as_from_a_shell(&mut command).current_dir(root());
    command
}

/// Makes the builds that `command` starts as short as possible.
pub(super) fn unoptimised(command: &mut Command) -> &mut Command {
    command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false")
}

/// Returns the location of a tool that `.ci/install` provides.
pub(super) fn installed(path: &str) -> anyhow::Result<PathBuf> {
    let path = root().join("target/tools").join(path);
    ensure!(path.exists(), "{} is missing: run .ci/install", path.display());
    Ok(path)
}
