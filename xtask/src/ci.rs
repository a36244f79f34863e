//! `cargo xtask ci`: what a change must pass. What takes longest runs beside the rest.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use cluster::command::say;

use crate::demos;
use crate::play::TARGET as BROWSERS;
use crate::releases;
use crate::rust_versions;
use crate::shell::{Kept, again_with, at_once, cargo, root, step, step_beside, yielding};
use crate::test::{TARGETS, cargo_as_tested};

/// Every bench, those among them that `cargo bench` leaves out.
const BENCHES: [&str; 2] = ["--bench", "*"];
/// Where the page is written that runs in its reader's browser alone.
const PLAYGROUND: &str = "playground";

/// How many new seeds the swarms are run with for each of the suite's own: those are the same each time, and a fault that
/// they miss they always miss.
const FRESH: u64 = 5;
/// How far the new seeds of one minute begin after those of the minute before.
const FRESH_SLICE: u64 = 1_000;

pub(crate) fn run() -> anyhow::Result<ExitCode> {
    // One optimised build of this program serves every step but that of the rivals.
    if !cfg!(all(feature = "mutants", feature = "browser")) {
        return again_with("mutants,browser");
    }
    let kept = Kept::new()?;
    step("formatting", &mut cargo(&["fmt", "--all", "--check"]))?;
    rust_versions::check()?;
    // What runs in real time waits most of the time, and the rest only computes: so both go on at once. What computes
    // leaves the cores to what has deadlines.
    at_once([&|| lint(&kept).and_then(|()| build(&TARGETS)), &|| in_real_time(&kept)])?;
    at_once([&|| build(&BENCHES).and_then(|()| playground(&kept)), &|| rivals(&kept)])?;
    at_once([&|| test(&kept).and_then(|()| use_it(&kept)), &|| simulated(&kept)])?;
    Ok(ExitCode::SUCCESS)
}

/// What compilers find.
fn lint(kept: &Kept) -> anyhow::Result<()> {
    let step = |what: &str, command: &mut Command| step(what, &mut yielding(command));
    // What users build, without planted bugs; the tests are looked at once, with every feature.
    let lints = ["clippy", "--workspace", "--lib", "--bins", "--", "--deny", "warnings"];
    step("lints", &mut cargo(&lints))?;
    let all = "xtask/mutants,xtask/rivals,raft/cli,bully/cli,dlock/cli,quorum/cli,cluster/cli";
    let lints = ["clippy", "--workspace", "--all-targets", "--features", all, "--", "-Dwarnings"];
    step("lints with every feature", &mut cargo(&lints))?;
    let lints = ["clippy", "--package", "raft", "--no-default-features", "--", "-Dwarnings"];
    step("lints without metrics and traces", &mut cargo(&lints))?;
    let lints = ["clippy", "--package", "cluster", "--no-default-features", "--features", "net"];
    step("lints without TLS", cargo(&lints).args(["--", "-Dwarnings"]))?;
    // Each library stands alone: its examples need no features but its own.
    for package in demos::PATTERNS {
        let check = ["check", "--quiet", "--package", package, "--examples"];
        step(&format!("{package} alone"), &mut cargo(&check))?;
    }
    let mut docs =
        cargo(&["doc", "--workspace", "--no-deps", "--features", "harness/rivals,cluster/cli"]);
    step("docs", docs.env("RUSTDOCFLAGS", "--deny warnings"))?;
    step("the public API", &mut kept.xtask(&["api"]))
}

/// Builds tests or benches.
fn build(targets: &[&str]) -> anyhow::Result<()> {
    let mut build = cargo_as_tested("test", true);
    build.args(targets).arg("--no-run");
    step(&format!("built: {}", targets.join(" ")), &mut yielding(&build))
}

/// Writes the playground that tests open.
fn playground(kept: &Kept) -> anyhow::Result<()> {
    if can_compile_for_browsers() {
        let mut write = kept.xtask(&["play", "--static"]);
        write.arg(kept.beside(PLAYGROUND));
        // Optimised as the tests are: they ask what it does, not how fast.
        write.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1").env("CARGO_PROFILE_RELEASE_LTO", "off");
        step("the playground without a server", &mut yielding(&write))?;
    } else {
        say!(
            "── the playground without a server: skipped, the target {BROWSERS} is not to be had"
        )?;
    }
    Ok(())
}

/// Runs what was built.
fn test(kept: &Kept) -> anyhow::Result<()> {
    let mut tests = kept.xtask(&["test", "--rivals"]);
    if kept.beside(PLAYGROUND).exists() {
        tests.env("PLAYGROUND_DIR", kept.beside(PLAYGROUND));
    }
    step("tests", &mut tests)?;
    // Whether they run, not how fast: with the binaries that the tests have built.
    let mut benches = cargo_as_tested("test", true);
    benches.args(BENCHES).args(["--", "--test"]);
    benches.env("RAFT_PROGRAM", kept.beside("debug/raft"));
    benches.env("QUORUM_PROGRAM", kept.beside("debug/quorum"));
    step("benches run", &mut benches)
}

/// Does what users do: they come from earlier releases, install packages, and try the demonstrations.
fn use_it(kept: &Kept) -> anyhow::Result<()> {
    releases::earlier(kept)?;
    releases::packages(kept)?;
    demos::run_as_tested(kept)
}

/// Judges clusters of processes and threads.
fn in_real_time(kept: &Kept) -> anyhow::Result<()> {
    let net = ["conformance", "--world", "net"];
    step_beside("conformance of processes", &mut kept.xtask(&net))?;
    let mut threads = kept.xtask(&["conformance", "--world", "threads"]);
    threads.args(["--report", "target/report-threads"]);
    step_beside("conformance of threads", &mut threads)
}

/// Judges the rivals, by the build of this program that came with the tests. To optimise them would take longer than
/// their runs do.
fn rivals(kept: &Kept) -> anyhow::Result<()> {
    let rivals =
        ["raft-rs", "omnipaxos", "openraft", "etcd"].map(|name| ["--implementation", name]);
    let mut conformance = Command::new(kept.beside("debug/xtask"));
    conformance.args(["conformance", "--rivals", "--seeds", "20"]).current_dir(root());
    step_beside("conformance of the rivals", conformance.args(rivals.as_flattened()))
}

/// Judges clusters in the simulated world, and the judges.
fn simulated(kept: &Kept) -> anyhow::Result<()> {
    // The tests search all that this searches: only whether it runs.
    let every = kept.xtask(&["exhaustive", "textbook"]);
    step_beside("every schedule", &mut yielding(&every))?;
    let mutants = kept.xtask(&["mutants", "--json", "target/mutants.json"]);
    step_beside("planted bugs", &mut yielding(&mutants))?;
    let mut simulated = kept.xtask(&["conformance", "--world", "sim"]);
    simulated.args(["--report", "target/report", "--mutants", "target/mutants.json"]);
    step_beside("conformance in simulation", &mut yielding(&simulated))?;
    let swarms = ["--scenario", "swarm", "--scenario", "membership-swarm"];
    let first = fresh_seed().to_string();
    let mut by_seeds: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for implementation in harness::implementations::all() {
        let names = by_seeds.entry(implementation.seeds() * FRESH).or_default();
        names.extend(["--implementation", implementation.name]);
    }
    for (seeds, names) in by_seeds {
        let mut fresh = kept.xtask(&["conformance", "--world", "sim"]);
        fresh.args(swarms).args(names).args(["--first-seed", &first, "--seeds"]);
        step_beside(&format!("{seeds} new seeds"), &mut yielding(fresh.arg(seeds.to_string())))?;
    }
    Ok(())
}

/// Whether the target for browsers is there, or can be installed.
fn can_compile_for_browsers() -> bool {
    let mut rustup = Command::new("rustup");
    rustup.args(["target", "add", BROWSERS]).stdout(Stdio::null()).stderr(Stdio::null());
    rustup.status().is_ok_and(|status| status.success())
}

/// Where this run's slice of seeds begins: slices of different minutes share none. What fails is
/// printed with its seed, which replays it at any time.
fn fresh_seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_secs() / 60 * FRESH_SLICE
}
