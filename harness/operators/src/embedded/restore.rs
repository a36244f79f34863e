//! Restores a durable machine under faults, with an operator who overlooks a failed restore.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use cluster::Rng;
use cluster::call::Call;
use machines::Exit;
use platform::fs::{self, File, Mode};
use raft::backup;

use super::clients::BACKUP;
use super::history::History;
use super::serving::{Arguments, Serve, directory};
use super::settings::Settings;
use super::supervisor::Supervisor;
use crate::failure::Failure;
use crate::site::{DATA, SECOND};

/// Replaces the data directories with those of a cluster that is restored from [`BACKUP`].
pub(super) fn run(supervisor: &Supervisor, rng: &mut Rng) -> Result<(), Failure> {
    let machine = supervisor.machine();
    machine.put(DATA, None);
    supervisor.complete(&supervisor.spawn("the restore of a damaged copy", restore_damaged))?;
    for _ in 0..3 {
        let restore = supervisor.spawn("the restore", restore);
        let most = 16 << rng.below(4);
        let count = Some(rng.below(most) as u32);
        match rng.below(4) {
            0 => restore.kill_after_writes(count),
            1 => machine.limit_disk(count),
            2 => supervisor.hamper(&restore, rng),
            _ => machine.fail_sync_after(count),
        }
        let has_succeeded = supervisor.wait(&restore)? == Exit::Code(0);
        machine.limit_disk(None);
        machine.fail_sync_after(None);
        supervisor.sometimes_cut_power(rng);
        if has_succeeded {
            return Ok(());
        }
        supervisor.complete(&supervisor.spawn("the application", start_regardless))?;
        machine.put(DATA, None);
    }
    supervisor.complete(&supervisor.spawn("the restore", restore))
}

fn restore(settings: Settings, _: &Arc<History>) -> anyhow::Result<()> {
    Ok(restore_from(Path::new(BACKUP), settings)?)
}

fn restore_from(path: &Path, settings: Settings) -> Result<(), backup::Error> {
    settings.durable().restore(path, &Vec::from_iter(settings.ids().map(|id| (id, directory(id)))))
}

/// Checks that a truncated or corrupted copy of the backup is refused without effect.
fn restore_damaged(settings: Settings, _: &Arc<History>) -> anyhow::Result<()> {
    let (mut rng, mut bytes) = (Rng::from_seed(platform::random()), Vec::new());
    File::open(Path::new(BACKUP), Mode::Read)?.read_to_end(&mut bytes)?;
    let (offset, copy) = (rng.index(bytes.len()), Path::new("/damaged"));
    match rng.below(2) {
        0 => bytes.truncate(offset),
        _ => bytes[offset] ^= 1 << rng.below(8),
    }
    File::open(copy, Mode::Truncate)?.write_at(0, &bytes)?;
    ensure!(restore_from(copy, settings).is_err(), "the damage at byte {offset} is not detected");
    ensure!(!fs::exists(Path::new(DATA))?, "the restore of a damaged backup leaves directories");
    Ok(())
}

/// Starts the nodes after a failed restore. They may refuse to serve, but must not serve less than the backup.
#[expect(clippy::unnecessary_wraps, reason = "every process has this signature")]
fn start_regardless(settings: Settings, history: &Arc<History>) -> anyhow::Result<()> {
    // A restore that has left at most a lock file is indistinguishable from a skipped restore.
    let mut files = settings.ids().flat_map(|id| fs::list(&directory(id))).flatten();
    if files.all(|(name, _)| name == "passport.lock") {
        return Ok(());
    }
    let (config, listed) = (settings.durable(), settings.nodes as u32);
    let arguments = |id| Arguments { id, listed, seed: None, link_max: settings.link_max };
    let started = settings.ids().flat_map(|id| config.serve(arguments(id)));
    // An application stops its server if the node refuses its data.
    let running = started.filter(|it| Call::run(it.server.failed()).wait_for(SECOND).is_none());
    let (nodes, floor) = (Vec::from_iter(running), history.length(0));
    for read in Vec::from_iter(nodes.iter().map(|it| it.handles[0].read(()))) {
        read.wait().iter().for_each(|list| history.read(0, list, floor));
    }
    Ok(())
}
