//! The steps that check the source without running it.

use anyhow::ensure;
use launcher::{cargo, step};

use super::builds::{Builds, command, installed};
use crate::metadata::PATTERNS;

/// The playground's JavaScript that has type annotations.
const PANELS: &str = "harness/teaching/src/play/page/panels";
/// Selects the benchmark that has its own workspace.
const SQLBENCH: &str = "--manifest-path=harness/sqlbench/Cargo.toml";

pub(super) fn format(_: &Builds) -> anyhow::Result<()> {
    step("rustfmt of sqlbench", &mut cargo(&["fmt", "--check", SQLBENCH]))?;
    Ok(step("rustfmt", &mut cargo(&["fmt", "--all", "--check"]))?)
}

fn run_clippy(selection: &str, rustc_args: &[&str]) -> anyhow::Result<()> {
    let mut clippy = cargo(&["clippy", "--quiet", "--locked"]);
    clippy.args(selection.split(' ')).args(["--", "-Dwarnings"]).args(rustc_args);
    Ok(step(&format!("clippy {selection}"), &mut clippy)?)
}

pub(super) fn clippy(_: &Builds) -> anyhow::Result<()> {
    // `--all-targets` would omit the tests and benchmarks that run only when named.
    run_clippy("--workspace --all-features --lib --bins --tests --examples --test * --bench *", &[])
}

pub(super) fn features(_: &Builds) -> anyhow::Result<()> {
    run_clippy(&format!("{SQLBENCH} --all-features"), &[])?;
    run_clippy("-p xtask --no-default-features", &[])?;
    run_clippy("-p raft --no-default-features", &[])?;
    run_clippy("-p cluster --no-default-features --features net", &[])?;
    run_clippy("-p dlock --no-default-features", &[])?;
    run_clippy("-p dlock-client --features postgres", &[])?;
    for backend in ["etcd", "kubernetes", "postgres", "redis"] {
        run_clippy(&format!("-p dlock --features {backend}"), &[])?;
    }
    let libraries = format!("-p cluster -p {}", PATTERNS.join(" -p "));
    run_clippy(&libraries, &["--cfg=cluster_no_simulator"])?;
    run_clippy("--workspace --exclude rivals --lib --bins", &[])?;
    // Each library's examples and tests must build with only that library's own features.
    for package in PATTERNS {
        let check = ["check", "--quiet", "--package", package, "--examples", "--tests"];
        step(&format!("{package} alone"), &mut cargo(&check))?;
    }
    Ok(())
}

pub(super) fn scripts(_: &Builds) -> anyhow::Result<()> {
    let lua = ["--quiet", "--no-color", "--std", "lua51"];
    step("luacheck raft", command("luacheck").args(lua).arg("raft/src"))?;
    let globals = ["--read-globals", "redis", "KEYS", "ARGV"];
    step("luacheck dlock", command("luacheck").args(lua).arg("dlock/client/src").args(globals))?;

    let mut sql = command("python3");
    sql.env("PYTHONPATH", installed("python")?).args([
        "-m",
        "sqlfluff",
        "lint",
        "dlock/client/src",
    ]);
    // The excluded rules limit lines to 80 columns, and forbid column names such as `name`.
    step("sqlfluff", sql.args(["--dialect", "postgres", "--exclude-rules", "LT05,RF04"]))?;

    let modules = installed("node_modules")?;
    let mut eslint = command(modules.join(".bin/eslint"));
    eslint.args(["--max-warnings", "0", "-c", &format!("{PANELS}/eslint.config.cjs"), PANELS]);
    step("eslint", eslint.env("NODE_PATH", &modules))?;
    step("tsc", command(modules.join(".bin/tsc")).args(["-p", PANELS]))?;

    step(
        "shellcheck",
        command("shellcheck").args(["xtask/api/rustdoc", ".ci/coverage", ".ci/install", ".ci/run"]),
    )?;
    Ok(step("actionlint", &mut command(installed("conda/bin/actionlint")?))?)
}

pub(super) fn dependencies(_: &Builds) -> anyhow::Result<()> {
    let mut deny = command(installed("conda/bin/cargo-deny")?);
    step(
        "cargo-deny",
        deny.args(["--workspace", "--locked", "check", "licenses", "sources", "bans"]),
    )?;
    client_stands_alone()
}

/// Fails if a lock on an outside engine would compile `cluster`, on which `raft` depends too.
fn client_stands_alone() -> anyhow::Result<()> {
    let mut tree = cargo(&["tree", "--locked", "--package", "dlock-client", "--all-features"]);
    let tree = tree.args(["--edges", "no-dev", "--prefix", "none"]).output()?;
    ensure!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let is_alone = !String::from_utf8(tree.stdout)?.contains("\ncluster v");
    ensure!(is_alone, "dlock-client depends on cluster");
    Ok(())
}

pub(super) fn docs(_: &Builds) -> anyhow::Result<()> {
    let mut docs = cargo(&["doc", "--quiet", "--workspace", "--no-deps", "--all-features"]);
    Ok(step("rustdoc", docs.env("RUSTDOCFLAGS", "--deny warnings"))?)
}
