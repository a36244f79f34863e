//! Builds the suite with mutations, in a copy of the workspace.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use launcher::{cargo, root, say};
use serde_json::Value;

use crate::sample::Mutation;
use crate::switch;

const SUITE: &str = "--package xtask --package operators --no-default-features --features xtask/search,xtask/mutants";
const TESTS: &str = "--no-run --tests -p bully -p calls -p cluster -p dlock -p dlock-client -p quorum -p raft -p wal --features \
    bully/cli,raft/cli,dlock/cli,quorum/cli,raft/sqlite,bully/stream,dlock/stream,\
    bully/mutants,raft/mutants,dlock/mutants,quorum/mutants,cluster/mutants,wal/mutants";

/// The code that checks a mutation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The failure suite.
    Suite,
    /// The tests of the mutated crates, which receive the mutations that the suite has missed.
    Tests,
}

#[derive(Clone)]
pub(crate) struct Executable {
    pub(crate) path: PathBuf,
    /// The directory of its package.
    pub(crate) directory: PathBuf,
}

/// The contents of files, by their paths in the workspace.
type Files = BTreeMap<String, Vec<u8>>;
/// The mutations in each rewritten file, with their bytes.
pub(crate) type Places = BTreeMap<String, Vec<(usize, Range<usize>)>>;

pub(crate) struct Workspace {
    /// The files at the start, so that later edits of the checkout have no effect.
    original: Files,
    source: PathBuf,
}

impl Workspace {
    /// Copies the files that git does not ignore to `target/mutations`.
    pub(crate) fn new() -> anyhow::Result<Self> {
        let mut list = Command::new("git");
        list.args(["ls-files", "--cached", "--others", "--exclude-standard"]).current_dir(root());
        let names = String::from_utf8(list.output().context("cannot start git")?.stdout)?;
        let read = |name: &str| Some((name.to_owned(), fs::read(root().join(name)).ok()?));
        let original = Files::from_iter(names.lines().filter_map(read));
        ensure!(!original.is_empty(), "{} is not a git checkout", root().display());
        let workspace = Self { original, source: root().join("target/mutations") };
        workspace.write(&Files::new())?;
        Ok(workspace)
    }

    pub(crate) fn source(&self) -> &Path {
        &self.source
    }

    /// Makes the copy equal to the original with `changes`. Equal files keep their times, so cargo reuses its builds.
    fn write(&self, changes: &Files) -> anyhow::Result<()> {
        for (name, original) in &self.original {
            let (path, wanted) = (self.source.join(name), changes.get(name).unwrap_or(original));
            if fs::read(&path).ok().as_ref() != Some(wanted) {
                path.parent().map(fs::create_dir_all).transpose()?;
                fs::write(&path, wanted).with_context(|| path.display().to_string())?;
            }
        }
        Ok(())
    }

    fn text(&self, name: &str) -> anyhow::Result<&str> {
        Ok(str::from_utf8(self.original.get(name).with_context(|| format!("{name} is missing"))?)?)
    }

    /// Gives each of `mutations` a switch.
    pub(crate) fn write_switched(&self, mutations: &[&Mutation]) -> anyhow::Result<Places> {
        let (mut changes, mut places) = (Files::new(), Places::new());
        let files = BTreeSet::from_iter(mutations.iter().map(|it| &it.file));
        for &file in &files {
            let own = Vec::from_iter(mutations.iter().copied().filter(|it| it.file == *file));
            let rewritten = switch::rewrite(self.text(file)?, &own).context(file.clone())?;
            changes.insert(file.clone(), rewritten.text.into());
            places.insert(file.clone(), rewritten.places);
        }
        for directory in BTreeSet::from_iter(files.iter().filter_map(|it| it.split("/src/").next()))
        {
            let own = mutations.iter().filter(|it| it.file.starts_with(directory));
            let runtime = switch::runtime(own.map(|it| it.id + 1).max().unwrap_or(0));
            // The tests of a program may include its modules by path.
            for root in ["src/lib.rs", "tests/cli/main.rs"].map(|it| format!("{directory}/{it}")) {
                if let Some(original) = self.original.get(&root).cloned() {
                    changes.entry(root).or_insert(original).extend(runtime.bytes());
                }
            }
        }
        self.write(&changes).map(|()| places)
    }

    /// Applies `mutation` without a switch.
    pub(crate) fn write_applied(&self, mutation: &Mutation) -> anyhow::Result<()> {
        let source = self.text(&mutation.file)?;
        let mutated = mutation.apply(source, 0..source.len());
        self.write(&Files::from([(mutation.file.clone(), mutated.into())]))
    }

    fn cargo(&self, command: &str, selection: &str) -> Command {
        let mut cargo = cargo(&[command, "--quiet"]);
        cargo.args(selection.split(' ')).current_dir(&self.source);
        cargo.env("CARGO_TARGET_DIR", self.source.join("target")).env("RUSTFLAGS", "-A warnings");
        cargo
    }

    /// Returns the numbers of the mutations that compile with a switch.
    pub(crate) fn switchable(&self, candidates: &[Mutation]) -> anyhow::Result<BTreeSet<usize>> {
        let mut remaining = Vec::from_iter(candidates);
        loop {
            say!("── checking {} mutations", remaining.len())?;
            let places = self.write_switched(&remaining)?;
            let output = self
                .cargo("check", SUITE)
                .args(["--keep-going", "--message-format=json"])
                .output()?;
            if output.status.success() {
                return Ok(places.into_values().flatten().map(|it| it.0).collect());
            }

            let errors = Vec::from_iter(
                messages(&output.stdout)
                    .map(|it| it["message"].clone())
                    .filter(|it| it["level"] == "error"),
            );
            let faulty = BTreeSet::from_iter(errors.iter().filter_map(|it| culprit(it, &places)));
            let first = errors.first().and_then(|it| it["rendered"].as_str());
            let first = first.map_or_else(|| String::from_utf8_lossy(&output.stderr), Into::into);
            ensure!(!faulty.is_empty(), "the suite does not compile: {first}");
            remaining.retain(|it| !faulty.contains(&it.id));
        }
    }

    /// Returns `true` if `mutation` compiles without a switch. A constant, for example, cannot have one.
    pub(crate) fn compiles(&self, mutation: &Mutation) -> anyhow::Result<bool> {
        self.write_applied(mutation)?;
        Ok(self.cargo("check", SUITE).stderr(Stdio::null()).status()?.success())
    }

    /// Builds the copy, and returns the executables of `stage`.
    pub(crate) fn build(&self, stage: Stage) -> anyhow::Result<Vec<Executable>> {
        say!("── building: {stage:?}")?;
        let mut build = match stage {
            Stage::Suite => self.cargo("build", SUITE),
            Stage::Tests => self.cargo("test", TESTS),
        };
        let output = build
            .arg("--message-format=json-render-diagnostics")
            .stderr(Stdio::inherit())
            .output()?;
        ensure!(output.status.success(), "the build has failed");
        let executable = |message: Value| {
            let [path, manifest] =
                ["executable", "manifest_path"].map(|it| message[it].as_str().map(PathBuf::from));
            let directory = manifest?.parent()?.to_owned();
            (message["profile"]["test"] == (stage == Stage::Tests))
                .then_some(Executable { path: path?, directory })
        };
        Ok(messages(&output.stdout).filter_map(executable).collect())
    }
}

fn messages(output: &[u8]) -> impl Iterator<Item = Value> {
    serde_json::Deserializer::from_slice(output).into_iter().map_while(Result::ok)
}

/// Returns the mutation that has caused the compiler's `error`: the innermost one around it, or else the nearest one.
fn culprit(error: &Value, places: &Places) -> Option<usize> {
    let mut span = error["spans"].as_array()?.iter().find(|it| it["is_primary"] == true)?;
    while let outer @ Value::Object(_) = &span["expansion"]["span"] {
        span = outer;
    }
    let at = span["byte_start"].as_u64()? as usize;
    let distance = |place: &Range<usize>| at.abs_diff(at.clamp(place.start, place.end));
    let candidates = places.get(span["file_name"].as_str()?)?.iter();
    candidates.min_by_key(|(_, place)| (distance(place), place.len())).map(|it| it.0)
}
