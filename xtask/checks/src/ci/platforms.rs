//! The steps that build with other compilers and for other platforms.

use std::path::PathBuf;
use std::process::Command;
use std::{env, iter};

use launcher::step;

use super::builds::{Builds, command, installed};
use crate::metadata::{list, metadata, text};

/// The oldest Rust for the crates that do not depend on `quorum`.
const OLDEST: &str = env!("CARGO_PKG_RUST_VERSION");
/// The oldest Rust for the whole workspace. Its installation includes the targets for macOS and for browsers.
const OLDEST_FOR_ALL: &str = "1.90";

/// Returns a command for `program`, in an environment whose Rust is `version`.
fn with_rust(builds: &Builds, version: &str, program: PathBuf) -> anyhow::Result<Command> {
    let name = format!("rust-{version}");
    let tools = installed(&name).map_err(|error| anyhow::anyhow!("{error} --full"))?.join("bin");
    let path = env::var_os("PATH").unwrap_or_default();
    let mut command = command(program);
    command.env("CARGO", tools.join("cargo")).env("CARGO_TARGET_DIR", builds.target.join(name));
    command.env("PATH", env::join_paths(iter::once(tools).chain(env::split_paths(&path)))?);
    // This variable names the libraries of the compiler that built this program.
    command.env_remove("LD_LIBRARY_PATH");
    Ok(command)
}

pub(super) fn oldest_rust(builds: &Builds) -> anyhow::Result<()> {
    let mut check = with_rust(builds, OLDEST, "cargo".into())?;
    check.args(["check", "--quiet", "--locked", "--keep-going", "--all-features"]);
    for package in list(&metadata(&["--no-deps"])?["packages"]) {
        if package["rust_version"] == OLDEST && package["publish"].is_null() {
            check.args(["--package", text(&package["name"])]);
        }
    }
    Ok(step(&format!("cargo check with Rust {OLDEST}"), &mut check)?)
}

pub(super) fn macos(builds: &Builds) -> anyhow::Result<()> {
    let mut check = with_rust(builds, OLDEST_FOR_ALL, "cargo".into())?;
    check.args([
        "check",
        "--quiet",
        "--locked",
        "--keep-going",
        "--target",
        "aarch64-apple-darwin",
    ]);
    // The rivals of `lockbench` need OpenSSL's headers for the target.
    check.args(["--workspace", "--exclude", "lockbench", "--all-features", "--all-targets"]);
    // A check links nothing, so the dependencies' C code is not compiled. That would need Apple's SDK.
    check.env("TARGET_CC", "true").env("TARGET_AR", "true");
    Ok(step(&format!("cargo check for macOS with Rust {OLDEST_FOR_ALL}"), &mut check)?)
}

pub(super) fn playground(builds: &Builds) -> anyhow::Result<()> {
    let directory = builds.target.join("playground");
    let mut write = with_rust(builds, OLDEST_FOR_ALL, builds.suite())?;
    // The test checks behaviour and not speed.
    write.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1").env("CARGO_PROFILE_RELEASE_LTO", "off");
    step("cargo xtask play --static", write.args(["play", "--static"]).arg(&directory))?;
    let mut test = builds.cargo_test();
    test.arg("--tests").arg("static_playground").env("PLAYGROUND_DIR", directory);
    Ok(step("the static playground in a browser", &mut test)?)
}
