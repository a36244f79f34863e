//! The steps of `cargo xtask ci` that test user workflows: installing the packages and upgrading from an earlier
//! release.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::command::say;

use crate::shell::{Kept, as_from_a_shell, cargo, root, step, yielding};
use crate::{demos, package};

/// The directory with data stored by earlier releases, and programs written against those releases.
const DATA: &str = "../shared/data";

/// The first port for the nodes that open the old data. It is outside the ephemeral range, where a connection that a
/// benchmark has just closed could block a port for a minute.
const PORTS: &str = "12000";

/// The commit of the previous release.
const PREVIOUS: &str = "410f52b";

/// Builds the programs of the previous release from git, for the tests of rolling upgrades.
pub(crate) fn build_previous(kept: &Kept) -> anyhow::Result<()> {
    let (source, archive) = (kept.beside(PREVIOUS), kept.beside("previous.tar"));
    std::fs::create_dir_all(&source).with_context(|| source.display().to_string())?;
    let mut export = Command::new("git");
    export.args(["archive", PREVIOUS, "--output"]).arg(&archive).current_dir(root());
    step("the previous release is in the history", &mut export)?;
    step("it unpacks", Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    let mut build = cargo(&["build", "--quiet", "--locked", "--target-dir", "target"]);
    for name in demos::PATTERNS {
        build.args(["--package", name, "--features", &format!("{name}/cli")]);
    }
    build.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
    step("it builds", &mut yielding(build.current_dir(source)))
}

/// Returns the directory in which [`build_previous`] puts the programs.
pub(crate) fn previous_programs(kept: &Kept) -> PathBuf {
    kept.beside(PREVIOUS).join("target/debug")
}

/// Opens the directories that earlier releases have written, and builds the programs written against them.
pub(crate) fn earlier(kept: &Kept) -> anyhow::Result<()> {
    let data = root().join(DATA);
    if !data.exists() {
        say!("── data and programs of earlier releases: skipped, no {DATA} here")?;
        return Ok(());
    }
    let stores = data.join("stores");
    for entry in stores.read_dir().with_context(|| stores.display().to_string())? {
        let archive = entry?.path();
        if archive.extension().is_some_and(|extension| extension == "xz") {
            let mut check = Command::new(stores.join("check"));
            check.args([archive.as_os_str(), PORTS.as_ref()]).env("BIN", kept.beside("debug"));
            let name = archive.file_name().unwrap_or_default().display();
            step(&format!("data of an earlier release: {name}"), &mut check)?;
        }
    }
    let mut build = Command::new(data.join("programs/build"));
    build.arg(root()).arg(kept.beside(""));
    step("programs of earlier releases", as_from_a_shell(&mut build))
}

/// Installs `raft` from the packages into an empty directory, and runs the README's first cluster there.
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

/// A child process that is terminated on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Use SIGTERM, so that `raft dev` stops its nodes.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

/// Starts `raft dev` in `folder`, sets a key through one node and gets it through another.
fn first_cluster(raft: &Path, folder: &Path) -> anyhow::Result<()> {
    const LONG: Duration = Duration::from_secs(60);
    // The three nodes use three consecutive ports from this port, and the ports 10,000 and 20,000 higher.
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
