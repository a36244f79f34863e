//! The steps that build with other compilers and dependencies, and for other platforms.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs, iter};

use launcher::step;

use super::builds::{Builds, command, installed, unoptimised};
use crate::metadata::{list, metadata, text};

/// The oldest Rust for the crates that do not depend on `quorum`.
const OLDEST: &str = env!("CARGO_PKG_RUST_VERSION");
/// The oldest Rust for the whole workspace. Its installation includes the targets for macOS and for browsers,
/// and the source of the standard library.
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
    let mut test = launcher::cargo(&["test", "--quiet", "--manifest-path"]);
    Ok(step("the SQLite tests with the newest rusqlite", test.arg(project.join("Cargo.toml")))?)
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

pub(super) fn windows(builds: &Builds) -> anyhow::Result<()> {
    const TARGET: &str = "x86_64-pc-windows-gnu";
    // conda-forge has no standard library for this target. Cargo builds all of it except these two objects.
    let libraries = installed(&format!("rust-{OLDEST_FOR_ALL}/lib/rustlib"))?;
    for object in ["rsbegin", "rsend"] {
        let mut compile = with_rust(builds, OLDEST_FOR_ALL, "rustc".into())?;
        compile.arg(libraries.join(format!("src/rust/library/rtstartup/{object}.rs")));
        compile
            .args(["--target", TARGET, "--emit=obj", "--out-dir"])
            .arg(libraries.join(TARGET).join("lib"));
        step(object, compile.env("RUSTC_BOOTSTRAP", "1"))?;
    }
    let mut build = with_rust(builds, OLDEST_FOR_ALL, "cargo".into())?;
    build.args(["build", "--quiet", "--locked", "--package", "windows-client", "--target", TARGET]);
    build.args(["--features", "dlock/etcd,dlock/kubernetes,dlock/net,dlock/postgres,dlock/redis"]);
    build.arg("-Zbuild-std").env("RUSTC_BOOTSTRAP", "1");
    step("cargo build for Windows", unoptimised(&mut build))?;

    // Wine 8 lacks the library from which Rust takes random numbers, but has an equivalent function.
    let directory = builds.target.join(format!("rust-{OLDEST_FOR_ALL}/{TARGET}/debug"));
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
    let mut write = with_rust(builds, OLDEST_FOR_ALL, builds.suite())?;
    // The test checks behaviour and not speed.
    write.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1").env("CARGO_PROFILE_RELEASE_LTO", "off");
    step("cargo xtask play --static", write.args(["play", "--static"]).arg(&directory))?;
    let mut test = builds.cargo_test();
    test.arg("--tests").arg("static_playground").env("PLAYGROUND_DIR", directory);
    Ok(step("the static playground in a browser", &mut test)?)
}
