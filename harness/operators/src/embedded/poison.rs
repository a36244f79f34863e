//! Runs a durable machine that cannot apply one command, and then a corrected one.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::call::Call;
use platform::fs;
use raft::{Client, Config};

use super::history::History;
use super::list::{POISON, StoredList};
use super::settings::Settings;
use crate::site::SECOND;

const DIRECTORY: &str = "/poisoned";

/// The nodes must stop, and name the command at the latest after a restart. The corrected machine must lose nothing.
pub(super) fn main(settings: Settings, _: &Arc<History>) -> anyhow::Result<()> {
    let start = |is_faulty: bool| {
        let config = Config::durable(move |it| {
            let directory = Path::new(DIRECTORY).join(format!("list-{}", it.node));
            // A machine with stamps must name the command itself.
            Ok(StoredList::open(directory, false)?.with_fault(is_faulty))
        });
        let nodes = Path::new(DIRECTORY).join("nodes");
        fs::create_dir_all(&nodes)?;
        let builder = Client::builder("raft", settings.configure(config)).directory(nodes);
        anyhow::Ok(builder.start(settings.nodes)?)
    };
    let mut reports = Vec::new();
    for is_first in [true, false] {
        let (client, cluster) = start(true)?;
        let mut writes = Vec::new();
        if is_first {
            client.write(1).wait()?;
            writes.extend([POISON, 2, 3].map(|it| client.write_sessionless(it)));
        }
        let failure = Call::run(cluster.failed()).wait_for(30 * SECOND);
        reports.push(failure.context("the nodes survive a failed command")?.to_string());
        Call::run(cluster.shutdown_async()).wait();
    }
    let has_cause = |it: &String| it.contains("state machine failed") && it.contains("poisoned");
    ensure!(
        reports.iter().all(has_cause) && !reports[1].contains("between"),
        "the nodes fail with {reports:?}"
    );
    let (client, cluster) = start(false)?;
    let list = client.read(()).wait()?;
    let count = list.iter().filter(|&&it| it == POISON).count();
    ensure!(list.first() == Some(&1) && count == 1, "the corrected machine has {list:?}");
    Call::run(cluster.shutdown_async()).wait();
    Ok(())
}
