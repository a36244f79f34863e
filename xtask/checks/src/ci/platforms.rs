//! The steps that build with other dependencies, and for other platforms. `.ci/install --full` adds the targets.

use std::fs;

use launcher::{cargo, step};

use super::builds::{Builds, command, unoptimised};
use crate::metadata::{metadata, text};

/// The lock file has the oldest supported `rusqlite`, but a new project gets the newest.
pub(super) fn newest_sqlite(builds: &Builds) -> anyhow::Result<()> {
    let (project, workspace) = (builds.target.join("newest-sqlite"), metadata(&["--no-deps"])?);
    let root = text(&workspace["workspace_root"]);
    let manifest = format!(
        "package = {{ name = 'newest-sqlite', edition = '2024' }}
        test = [{{ name = 'sqlite', path = '{root}/raft/tests/sqlite/main.rs' }}]
        profile.dev.debug = false
        [workspace]
        [dependencies]
        anyhow = '1'
        cluster.path = '{root}/cluster'
        fallible-iterator = '0.3'
        raft = {{ path = '{root}/raft', features = ['net', 'sqlite'] }}
        serde = {{ version = '1', features = ['derive'] }}
        tempfile = '3'
        testkit.path = '{root}/harness/testkit'"
    );
    fs::create_dir_all(&project)?;
    fs::write(project.join("Cargo.toml"), manifest)?;
    let mut test = cargo(&["test", "--quiet", "--manifest-path"]);
    Ok(step("the SQLite tests with the newest rusqlite", test.arg(project.join("Cargo.toml")))?)
}

pub(super) fn macos(_: &Builds) -> anyhow::Result<()> {
    let mut check = cargo(&["check", "--quiet", "--locked", "--keep-going"]);
    check.args(["--target", "aarch64-apple-darwin"]);
    // The rivals of `lockbench` need OpenSSL's headers for the target.
    check.args(["--workspace", "--exclude", "lockbench", "--all-features", "--all-targets"]);
    // A check links nothing, so the dependencies' C code is not compiled. That would need Apple's SDK.
    check.envs(["TARGET_CC", "TARGET_CXX", "TARGET_AR"].map(|tool| (tool, "true")));
    Ok(step("cargo check for macOS", &mut check)?)
}

pub(super) fn windows(builds: &Builds) -> anyhow::Result<()> {
    const TARGET: &str = "x86_64-pc-windows-gnu";
    let mut build =
        cargo(&["build", "--quiet", "--locked", "--package", "windows-client", "--target", TARGET]);
    build.args(["--features", "dlock/etcd,dlock/kubernetes,dlock/net,dlock/postgres,dlock/redis"]);
    step("cargo build for Windows", unoptimised(&mut build))?;

    // Wine 8 lacks the library from which Rust takes random numbers, but has an equivalent function.
    let directory = builds.target.join(format!("{TARGET}/debug"));
    fs::write(directory.join("random.def"), "EXPORTS\nProcessPrng = advapi32.SystemFunction036\n")?;
    let mut link = command("x86_64-w64-mingw32-gcc");
    link.args(["-shared", "-o", "bcryptprimitives.dll", "random.def"]).current_dir(&directory);
    step("bcryptprimitives.dll", &mut link)?;

    let mut test = builds.cargo_test();
    test.args(["--tests", "windows_client"]).env("WINEPREFIX", builds.target.join("wine"));
    Ok(step(
        "the lock client under Wine",
        test.env("WINDOWS_CLIENT", directory.join("windows-client.exe")),
    )?)
}

pub(super) fn playground(builds: &Builds) -> anyhow::Result<()> {
    let directory = builds.target.join("playground");
    let mut write = command(builds.suite());
    // The test checks behaviour and not speed.
    write.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1").env("CARGO_PROFILE_RELEASE_LTO", "off");
    step("cargo xtask play --static", write.args(["play", "--static"]).arg(&directory))?;
    let mut test = builds.cargo_test();
    test.arg("--tests").arg("static_playground").env("PLAYGROUND_DIR", directory);
    Ok(step("the static playground in a browser", &mut test)?)
}
