//! The step that installs a program from the packages.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, ensure};
use launcher::{cargo, step};
use testkit::{LONG, Ports, Process, ProcessExt};

use super::builds::{Builds, unoptimised};
use super::first_programs;
use crate::package;

/// Installs `raft` from the packages into an empty directory, and runs the README's first cluster there.
pub(super) fn packages(builds: &Builds) -> anyhow::Result<()> {
    let folder = builds.target.join("installed");
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| folder.display().to_string())?;
    }
    let raft = package::write(&folder.join("packages"))?;
    let mut install = cargo(&["install", "--locked", "--debug", "--quiet", "--features", "cli"]);
    install.arg("--path").arg(raft).arg("--root").arg(&folder);
    install.arg("--target-dir").arg(builds.target.join("dependents"));
    step("cargo install", unoptimised(&mut install))?;
    first_cluster(&folder.join("bin/raft"), &folder)?;
    let mut publishable =
        cargo(&["package", "--quiet", "--workspace", "--no-verify", "--allow-dirty"]);
    step("cargo package", publishable.current_dir(folder.join("packages")))?;
    first_programs::check(builds, &folder.join("packages"))
}

/// Starts `raft dev` in `folder`, sets a key through one node and gets it through another.
fn first_cluster(raft: &Path, folder: &Path) -> anyhow::Result<()> {
    let ports = Ports::reserve_dev(3)?;
    let mut dev = Command::new(raft);
    dev.args(["dev", "--port", &ports.first().to_string()]).current_dir(folder);
    let dev = Process::try_start(dev.stdout(Stdio::null()).stderr(Stdio::null()));
    let mut dev = dev.with_context(|| raft.display().to_string())?;
    await_reply(ports.first(), &["set", "sky", "blue"], "OK")?;
    await_reply(ports.first() + 2, &["get", "sky"], "blue")?;
    dev.terminate();
    Ok(())
}

/// Repeats a Redis command until its reply is `expected`.
fn await_reply(port: u16, words: &[&str], expected: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + LONG;
    loop {
        let output = Command::new("redis-cli").args(["-p", &port.to_string()]).args(words).output();
        let reply = String::from_utf8(output.context("cannot start redis-cli")?.stdout)?;
        if reply.trim() == expected {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{words:?}: expected {expected}, found {reply}");
    }
}
