//! Checks a table's directory, both before `fjall` opens it and while it is open.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use cluster::store::{WatchedFile, remedy_for, restrict_to_owner};
use fjall::{AbstractTree, Keyspace};
use platform::fs::{DirEntry, parent, sync_dir};
use xxhash_rust::xxh3::xxh3_128;

use super::error::damaged;
use super::journal;

/// The file that records damage found while the table was open. Opening does not read every block, so it would miss the
/// damage.
const DAMAGE_NOTE: &str = "damaged";
/// The directory that contains one subdirectory per LSM tree. Tree 0 lists the other trees.
const TREES: &str = "keyspaces";

/// Creates the directory at `path`, or checks and repairs the table in it.
///
/// `fjall` skips these checks. It deletes the files that a missing or damaged manifest does not list, and reuses sequence
/// numbers if it has no journal.
pub(super) fn prepare(path: &Path) -> io::Result<()> {
    platform::fs::create_dir_all(path)?;
    restrict_to_owner(path);
    if entries(path)?.is_empty() {
        return Ok(());
    }
    let lock = File::options().create(true).truncate(false).write(true).open(path.join("lock"))?;
    lock.try_lock().map_err(|error| match error {
        fs::TryLockError::WouldBlock => super::error::cause(fjall::Error::Locked),
        fs::TryLockError::Error(error) => error,
    })?;
    let checked = check_and_repair(path);
    // Unlock explicitly: closing the file does not release the lock if another thread has just forked.
    checked.and(lock.unlock())
}

fn check_and_repair(path: &Path) -> io::Result<()> {
    if let Some(note) = platform::fs::if_present(fs::read_to_string(path.join(DAMAGE_NOTE)))? {
        return Err(damaged(format!("{note}, as recorded in its file `{DAMAGE_NOTE}`")));
    }
    read_required(&path.join("version"))?;
    check_manifest(&path.join(TREES).join("0"))?;
    for tree in fs::read_dir(path.join(TREES))? {
        let tree = tree?.path();
        if platform::fs::is_dir(&tree)? {
            check_manifest(&tree)?;
        }
    }
    let journals = journal::list(path)?;
    if journals.is_empty() {
        return Err(damaged("its journal is missing"));
    }
    journals.iter().try_for_each(|journal| journal::cut_torn_tail(journal))
}

/// Verifies a tree's manifest. The file `current` contains the manifest's number and checksum.
fn check_manifest(tree: &Path) -> io::Result<()> {
    let pointer = tree.join("current");
    let current = read_required(&pointer)?;
    let Some((number, checksum)) = current.split_first_chunk() else {
        return Err(damaged(format!("{} is truncated", pointer.display())));
    };
    let manifest = tree.join(format!("v{}", u64::from_le_bytes(*number)));
    if !checksum.starts_with(&xxh3_128(&read_required(&manifest)?).to_le_bytes()) {
        return Err(damaged(format!("{} fails its checksum", manifest.display())));
    }
    Ok(())
}

fn read_required(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => damaged(format!("{} is missing", path.display())),
        kind => io::Error::new(
            kind,
            format!("cannot read {}: {error}{}", path.display(), remedy_for(&error)),
        ),
    })
}

/// Syncs the directory entries of the trees in a newly opened table. `fjall` does not do this for a new tree.
pub(super) fn sync_trees(path: &Path) -> io::Result<()> {
    sync_dir(&path.join(TREES))
}

/// Removes the table at `path`, if there is one. The directory itself stays, because it may be a link or a mount point.
///
/// Fails without effect if the directory has anything else. `mv` puts an intact table there if it is meant to replace it.
pub(super) fn empty(path: &Path) -> io::Result<()> {
    platform::fs::create_dir_all(path)?;
    let entries = entries(path)?;
    let is_own = |name: &Path| {
        name.extension().is_some_and(|it| it == "jnl" || it == "tail")
            || [DAMAGE_NOTE, TREES, "lock", "version"].iter().any(|it| name == Path::new(it))
    };
    if let Some((name, _)) = entries.iter().find(|it| !is_own(it.0.as_ref())) {
        return Err(io::Error::other(format!(
            "`{}` is no part of it: move that away, and if it is the intact table, let it replace the whole directory",
            name.display()
        )));
    }
    for (name, is_dir) in entries {
        match is_dir {
            true => fs::remove_dir_all(path.join(name))?,
            false => fs::remove_file(path.join(name))?,
        }
    }
    sync_dir(path)
}

/// Returns the entries of the directory `path`, without those of file managers. A missing directory has none.
pub(super) fn entries(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = platform::fs::if_present(platform::fs::list(path))?.unwrap_or_default();
    entries.retain(|(name, _)| !platform::fs::is_clutter(name));
    Ok(entries)
}

/// Renames the table at `path` to the first free name of the form `n1.old-1`, and returns that path.
pub(super) fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let mut number = 1;
    let aside = loop {
        let aside = path.with_extension(format!("old-{number}"));
        if !aside.try_exists()? {
            break aside;
        }
        number += 1;
    };
    fs::rename(path, &aside)?;
    sync_dir(parent(path))?;
    Ok(aside)
}

/// Records `damage`, so that the next start does not use the table.
pub(super) fn note_damage(path: &Path, damage: &io::Error) {
    // If this fails, the node finds the damage again when it reads the same block.
    let _ = fs::write(path.join(DAMAGE_NOTE), damage.to_string());
}

/// Detects that the files of an open table were deleted, moved or replaced.
pub(super) struct Watch {
    path: PathBuf,
    /// Files that `fjall` never removes or replaces.
    permanent: Vec<WatchedFile>,
    /// The newest journal.
    journal: WatchedFile,
    /// The SSTable files, by id.
    tables: BTreeMap<u64, WatchedFile>,
}

impl Watch {
    pub(super) fn new(path: &Path, rows: &Keyspace) -> io::Result<Self> {
        let mut permanent = vec![path.to_owned(), rows.path().to_owned()];
        permanent.extend(["lock", "version", "keyspaces/0/current"].map(|name| path.join(name)));
        let permanent = permanent.into_iter().map(WatchedFile::new).collect::<Result<_, _>>()?;
        let journal =
            journal::list(path)?.pop().ok_or_else(|| damaged("its journal is missing"))?;
        let journal = WatchedFile::new(journal)?;
        let mut watch = Self { path: path.to_owned(), permanent, journal, tables: BTreeMap::new() };
        watch.check(rows)?;
        restrict_to_owner(path);
        Ok(watch)
    }

    pub(super) fn check(&mut self, rows: &Keyspace) -> io::Result<()> {
        self.permanent.iter().try_for_each(WatchedFile::check)?;
        self.check_journal()?;
        // No file of a version is deleted while the version is held.
        let version = rows.tree.current_version();
        let mut tables = BTreeMap::new();
        for table in version.iter_tables() {
            let file = match self.tables.remove(&table.id()) {
                Some(file) => file.check().map(|()| file)?,
                None => watch_new(&table.path)?,
            };
            tables.insert(table.id(), file);
        }
        self.tables = tables;
        watch_new(&rows.path().join("current"))?;
        match watch_new(&rows.path().join(format!("v{}", version.id()))) {
            // The manifest of an older version may be deleted at any time.
            Err(error) if rows.tree.current_version().id() == version.id() => Err(error),
            _ => Ok(()),
        }
    }

    /// Checks the newest journal. `fjall` deletes a journal only after it has created the next journal.
    fn check_journal(&mut self) -> io::Result<()> {
        let checked = self.journal.check();
        let number = |path: &Path| path.file_stem()?.to_str()?.parse::<u64>().ok();
        match journal::list(&self.path)?.pop() {
            Some(newest) if number(&newest) > number(self.journal.path()) => {
                // If this journal is gone too, the next check finds its successor or fails.
                if let Ok(newest) = watch_new(&newest) {
                    self.journal = newest;
                }
                Ok(())
            }
            _ => checked,
        }
    }
}

/// Starts watching a file, and restricts the default permissions with which `fjall` created it.
fn watch_new(path: &Path) -> io::Result<WatchedFile> {
    restrict_to_owner(path);
    WatchedFile::new(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_with_a_torn_first_batch_can_be_emptied() {
        let table = tempfile::tempdir().unwrap();
        let journal = table.path().join("0.jnl");
        fs::write(&journal, [1, 1]).unwrap();
        super::super::journal::cut_torn_tail(&journal).unwrap();
        assert_eq!(entries(table.path()).unwrap().len(), 2);
        empty(table.path()).unwrap();
        assert_eq!(entries(table.path()).unwrap(), []);
    }
}
