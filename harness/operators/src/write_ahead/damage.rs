//! Damages a copy of a closed log. The log must return all records, or refuse to open until it may discard some.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use cluster::Rng;
use wal::{Corrupt, OnCorruption, OpenError, Options, Restart, SimDirectory, Trouble};
use wal_model::{World, edit, read};

/// The offset of a segment's first frame with the largest alignment.
const FIRST_FRAME: u64 = 4096;

/// Checks one random damage, and returns its description.
pub(super) fn check(world: &mut World, rng: &mut Rng) -> Result<String> {
    let copy = SimDirectory::new(rng.next());
    files(&world.directory).iter().for_each(|(name, bytes)| copy.put(name, bytes));
    let segments =
        Vec::from_iter(files(&copy).into_iter().filter(|it| it.0.starts_with("segment-")));
    let (name, bytes) = rng.pick(&segments).context("the log has no segment")?;
    let offset = rng.index(bytes.iter().rposition(|&it| it != 0).unwrap_or(0) + 1);
    let zero = |size: usize| {
        let start = offset / size * size;
        edit(&copy, name, |it| it[start..bytes.len().min(start + size)].fill(0));
    };
    let kind =
        ["a wrong bit", "an empty sector", "an empty page", "an unreadable page", "a deletion"]
            [rng.index(5)];
    match kind {
        "a wrong bit" => edit(&copy, name, |it| it[offset] ^= 1 << (offset % 8)),
        "an empty sector" => zero(512),
        "an empty page" => zero(4096),
        "an unreadable page" => copy.spoil(name, offset),
        _ => copy.take(name),
    }
    let damage = format!("{kind} in {name} at byte {offset}");
    check_open(world, &copy, rng).with_context(|| damage.clone()).map(|()| damage)
}

fn files(directory: &SimDirectory) -> BTreeMap<String, Vec<u8>> {
    let file = |name: String| Some((name.clone(), directory.contents(&name)?));
    directory.names().into_iter().filter(|it| it != wal::LOCK_FILE).filter_map(file).collect()
}

fn check_open(world: &World, directory: &SimDirectory, rng: &mut Rng) -> Result<()> {
    let (options, before) = (world.options.clone().create(false), files(directory));
    let corrupt = match read(directory, &options) {
        Ok((_, recovered, records)) => {
            ensure!(recovered.gaps.is_empty(), "the log discards records without permission");
            let has =
                |it| records.iter().any(|(at, bytes)| *at == it && world.record(it) == Some(bytes));
            return world
                .needed()
                .try_for_each(|it| has(it).ok_or_else(|| anyhow::anyhow!("{it} is lost")));
        }
        Err(OpenError::Missing) if before.keys().all(|it| !it.starts_with("segment-")) => None,
        Err(OpenError::Version { .. }) => None,
        Err(OpenError::Corrupt(corrupt)) => Some(corrupt),
        Err(error) => bail!(error),
    };
    ensure!(files(directory) == before, "a refused open changes the files");
    let oldest = before.keys().find(|it| it.starts_with("segment-"));
    // The start of the oldest segment has the id of the log, without which no frame can be verified.
    let is_repairable = |it: &Corrupt| Some(&it.file) != oldest || it.offset > FIRST_FRAME;
    corrupt.filter(is_repairable).map_or(Ok(()), |_| check_repair(world, directory, &options, rng))
}

/// Checks that a repair reports each record that it discards, even if it is interrupted.
fn check_repair(
    world: &World,
    directory: &SimDirectory,
    options: &Options,
    rng: &mut Rng,
) -> Result<()> {
    let repair = options.clone().on_corruption(OnCorruption::Truncate);
    directory.trouble_at(directory.operations() + rng.within(1..=24), Trouble::Crash);
    drop(read(directory, &repair));
    directory.restart([Restart::Process, Restart::Power][rng.index(2)]);
    let (mut wal, repaired, records) = read(directory, &repair).context("the repair")?;
    for (sequence, bytes) in &records {
        ensure!(world.record(*sequence) == Some(bytes), "the repair invents {sequence}");
    }
    let is_complete = world.needed().all(|it| records.iter().any(|record| record.0 == it));
    ensure!(is_complete || !repaired.gaps.is_empty(), "the repair hides the loss");
    let next = wal.append(b"after the repair")?;
    wal.close()?;
    let (_, reopened, later) = read(directory, options).context("after the repair")?;
    ensure!(reopened.gaps == repaired.gaps, "{:?} become {:?}", repaired.gaps, reopened.gaps);
    let expected = [records, vec![(next, b"after the repair".to_vec())]].concat();
    ensure!(later == expected, "the records change after the repair");
    Ok(())
}
