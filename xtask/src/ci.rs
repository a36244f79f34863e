//! `cargo xtask ci`: all checks that a change must pass. The slowest steps run in parallel with the rest.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use cluster::command::say;
use launcher::{CI_FEATURES, TARGETS, cargo_as_tested};

use crate::demos;
use crate::play::TARGET as BROWSERS;
use crate::releases;
use crate::rust_versions;
use crate::shell::{Kept, again_with, at_once, cargo, root, step, step_beside, yielding};

/// Cargo arguments that select every benchmark, including those that `cargo bench` skips by default.
const BENCHES: [&str; 2] = ["--bench", "*"];
/// The output directory of the static playground, which runs entirely in the browser.
const PLAYGROUND: &str = "playground";

/// The number of fresh seeds for the swarm scenarios, as a multiple of the suite's default. The default seeds never
/// change, so a bug that they miss would never be found.
const FRESH: u64 = 5;
/// A run's first fresh seed is the Unix time in minutes multiplied by this number.
const FRESH_SLICE: u64 = 1_000;

pub(crate) fn run() -> anyhow::Result<ExitCode> {
    // A single optimised build of this program runs every step except those in `adapters`.
    if !cfg!(all(feature = "mutants", feature = "browser")) {
        return again_with(CI_FEATURES);
    }
    let kept = Kept::new()?;
    step("formatting", &mut cargo(&["fmt", "--all", "--check"]))?;
    rust_versions::check()?;
    // Real-time runs mostly wait while the other steps are CPU-bound, so both run concurrently. The CPU-bound steps
    // have a lower priority, so that the real-time runs meet their deadlines.
    at_once([&|| lint(&kept).and_then(|()| build(&TARGETS)), &|| in_real_time(&kept)])?;
    let builds = || build(&BENCHES).and_then(|()| releases::build_previous(&kept));
    at_once([&|| builds().and_then(|()| playground(&kept)), &|| adapters(&kept)])?;
    at_once([&|| test(&kept).and_then(|()| use_it(&kept)), &|| simulated(&kept)])?;
    Ok(ExitCode::SUCCESS)
}

/// Runs the static checks: Clippy, rustdoc and the API comparison.
fn lint(kept: &Kept) -> anyhow::Result<()> {
    let step = |what: &str, command: &mut Command| step(what, &mut yielding(command));
    // First lint the code that users build, without planted bugs. The tests are linted once, with every feature.
    let lints = ["clippy", "--workspace", "--exclude", "rivals", "--lib", "--bins"];
    step("lints", cargo(&lints).args(["--", "-Dwarnings"]))?;
    let all = "xtask/mutants,xtask/rivals,harness/mutants,harness/rivals,lockbench/rivals,\
        raft/cli,bully/cli,dlock/cli,quorum/cli,cluster/cli,bully/stream,dlock/stream";
    // `--all-targets` would omit the benchmarks that run only when named.
    let mut lints = cargo(&["clippy", "--workspace", "--lib", "--bins", "--tests", "--examples"]);
    step(
        "lints with every feature",
        lints.args(BENCHES).args(["--features", all, "--", "-Dwarnings"]),
    )?;
    let lints = ["clippy", "--package", "raft", "--no-default-features", "--", "-Dwarnings"];
    step("lints without metrics and traces", &mut cargo(&lints))?;
    let lints = ["clippy", "--package", "cluster", "--no-default-features", "--features", "net"];
    step("lints without TLS", cargo(&lints).args(["--", "-Dwarnings"]))?;
    let lints = ["clippy", "--package", "xtask", "--no-default-features", "--", "-Dwarnings"];
    step("lints of the launcher's build of xtask", &mut cargo(&lints))?;
    let mut lints = cargo(&["clippy", "--package", "cluster"]);
    lints.args(demos::PATTERNS.map(|name| ["--package", name]).as_flattened());
    step(
        "lints without the simulator",
        lints.args(["--", "--cfg=cluster_no_simulator", "-Dwarnings"]),
    )?;
    // Each library's examples must build with only that library's own features.
    for package in demos::PATTERNS {
        let check = ["check", "--quiet", "--package", package, "--examples"];
        step(&format!("{package} alone"), &mut cargo(&check))?;
    }
    let mut docs = cargo(&[
        "doc",
        "--workspace",
        "--no-deps",
        "--features",
        "harness/rivals,cluster/cli,raft/sqlite",
    ]);
    step("docs", docs.env("RUSTDOCFLAGS", "--deny warnings"))?;
    step("the public API", &mut kept.xtask(&["api"]))
}

/// Builds tests or benches.
fn build(targets: &[&str]) -> anyhow::Result<()> {
    let mut build = cargo_as_tested("test", true);
    build.args(targets).arg("--no-run");
    step(&format!("built: {}", targets.join(" ")), &mut yielding(&build))
}

/// Builds the static playground for the browser tests.
fn playground(kept: &Kept) -> anyhow::Result<()> {
    if can_compile_for_browsers() {
        let mut write = kept.xtask(&["play", "--static"]);
        write.arg(kept.beside(PLAYGROUND));
        // Use the tests' optimisation level, because the tests check behaviour and not speed.
        write.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1").env("CARGO_PROFILE_RELEASE_LTO", "off");
        step("the playground without a server", &mut yielding(&write))?;
    } else {
        say!(
            "── the playground without a server: skipped, the target {BROWSERS} is not available"
        )?;
    }
    Ok(())
}

/// Runs the tests and smoke-tests the benchmarks.
fn test(kept: &Kept) -> anyhow::Result<()> {
    let mut tests = kept.xtask(&["test", "--all"]);
    tests.env("PREVIOUS_RELEASE_BIN", releases::previous_programs(kept));
    if kept.beside(PLAYGROUND).exists() {
        tests.env("PLAYGROUND_DIR", kept.beside(PLAYGROUND));
    }
    step("tests", &mut tests)?;
    // Only check that the benchmarks run, so the debug binaries from the test build are sufficient.
    let mut benches = cargo_as_tested("test", true);
    benches.args(BENCHES).args(["--", "--test"]);
    benches.env("RAFT_PROGRAM", kept.beside("debug/raft"));
    benches.env("DLOCK_PROGRAM", kept.beside("debug/dlock"));
    benches.env("QUORUM_PROGRAM", kept.beside("debug/quorum"));
    step("benches run", &mut benches)
}

/// Tests user workflows: upgrading from earlier releases, installing the packages and running the demos.
fn use_it(kept: &Kept) -> anyhow::Result<()> {
    releases::earlier(kept)?;
    releases::packages(kept)?;
    demos::run_as_tested(kept)
}

/// Runs the conformance suite on the `net` and `threads` runtimes.
fn in_real_time(kept: &Kept) -> anyhow::Result<()> {
    let net = ["conformance", "--world", "net"];
    step_beside("conformance of processes", &mut kept.xtask(&net))?;
    let mut threads = kept.xtask(&["conformance", "--world", "threads"]);
    threads.args(["--report", "target/report-threads"]);
    step_beside("conformance of threads", &mut threads)
}

/// Runs the conformance suite on the lock backends and the reference implementations. Uses the debug build of this
/// program, because an optimised build would take longer than the runs.
fn adapters(kept: &Kept) -> anyhow::Result<()> {
    let mut backends = Command::new(kept.beside("debug/xtask"));
    backends.args(["conformance", "--backends"]).current_dir(root());
    step_beside("conformance of the lock backends", &mut backends)?;
    let rivals =
        ["raft-rs", "omnipaxos", "openraft", "etcd"].map(|name| ["--implementation", name]);
    let mut conformance = Command::new(kept.beside("debug/xtask"));
    conformance.args(["conformance", "--rivals", "--seeds", "20"]).current_dir(root());
    step_beside("conformance of the rivals", conformance.args(rivals.as_flattened()))
}

/// Runs the conformance suite in the simulator, and tests the checkers with planted bugs.
fn simulated(kept: &Kept) -> anyhow::Result<()> {
    // The tests already cover every exhaustive search, so this is only a smoke test of the command.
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
    for implementation in failures::implementations::all() {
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

/// Returns `true` if the WebAssembly target is installed, and tries to install it otherwise.
fn can_compile_for_browsers() -> bool {
    let mut rustup = Command::new("rustup");
    rustup.args(["target", "add", BROWSERS]).stdout(Stdio::null()).stderr(Stdio::null());
    rustup.status().is_ok_and(|status| status.success())
}

/// Returns the first fresh seed, which is derived from the current minute. A failure is printed with its seed, so it
/// can be replayed at any time.
fn fresh_seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_secs() / 60 * FRESH_SLICE
}
