//! The part of `cargo xtask ci` that stands in for users: who installs the packages, and who comes from an earlier
//! release.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::command::say;

use crate::package;
use crate::shell::{Kept, as_from_a_shell, cargo, root, step};

/// What earlier releases have stored, and programs written against them.
const DATA: &str = "../shared/data";

/// The nodes on those directories listen from here on. Not where systems take the ports of outgoing connections from:
/// one that a bench has just closed would be in the way for a minute.
const PORTS: &str = "12000";

/// Opens the directories that earlier releases have written, and builds the programs written against them.
pub(crate) fn earlier(kept: &Kept) -> anyhow::Result<()> {
    let data = root().join(DATA);
    if !data.exists() {
        say!("── what earlier releases stored, and their programs: skipped, no {DATA} here")?;
        return Ok(());
    }
    let stores = data.join("stores");
    for entry in stores.read_dir().with_context(|| stores.display().to_string())? {
        let archive = entry?.path();
        if archive.extension().is_some_and(|extension| extension == "xz") {
            let mut check = Command::new(stores.join("check"));
            check.args([archive.as_os_str(), PORTS.as_ref()]).env("BIN", kept.beside("debug"));
            let name = archive.file_name().unwrap_or_default().display();
            step(&format!("what a release stored: {name}"), &mut check)?;
        }
    }
    let mut build = Command::new(data.join("programs/build"));
    build.arg(root()).arg(kept.beside(""));
    step("programs of earlier releases", as_from_a_shell(&mut build))
}

/// Installs `raft` from the packages into an empty folder, and runs the README's first cluster there.
pub(crate) fn packages(kept: &Kept) -> anyhow::Result<()> {
    let folder = kept.beside("installed");
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| folder.display().to_string())?;
    }
    let raft = package::write(&folder.join("packages"))?;
    let mut install = cargo(&["install", "--locked", "--debug", "--quiet", "--features", "cli"]);
    install
        .arg("--path")
        .arg(raft)
        .arg("--root")
        .arg(&folder)
        .arg("--target-dir")
        .arg(kept.beside(""));
    step("a package installs", &mut install)?;
    first_cluster(&folder.join("bin/raft"), &folder)
}

/// Ends with the scope it is in.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // SIGTERM, for `dev` ends its nodes then.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

/// Starts `raft dev` in `folder`, sets a key through one node and gets it through another.
fn first_cluster(raft: &Path, folder: &Path) -> anyhow::Result<()> {
    const LONG: Duration = Duration::from_secs(60);
    // Three nodes take three ports from this one on, and others 10,000 and 20,000 above.
    let port = (14_200..14_290)
        .step_by(3)
        .find(|port| {
            (*port..port + 3).all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
        })
        .context("no free port from 14200 on")?;
    let mut dev = Command::new(raft);
    dev.args(["dev", "--port", &port.to_string()]).current_dir(folder);
    let dev = dev.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let _running = Running(dev.with_context(|| raft.display().to_string())?);
    let ask = |port: u16, words: &[&str], expected: &str| -> anyhow::Result<()> {
        let deadline = Instant::now() + LONG;
        loop {
            let port = port.to_string();
            let output = Command::new("redis-cli").args(["-p", &port]).args(words).output();
            let said = String::from_utf8(output.context("cannot start redis-cli")?.stdout)?;
            if said.trim() == expected {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "{words:?}: expected {expected}, found {said}");
        }
    };
    ask(port, &["set", "sky", "blue"], "OK")?;
    ask(port + 2, &["get", "sky"], "blue")?;
    say!("── the installed program runs the first cluster: ok")?;
    Ok(())
}
