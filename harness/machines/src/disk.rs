//! The file system of one machine.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::path::{Component, Path};

use cluster::Rng;
use platform::kernel::{DirEntry, Metadata, Mode};

use crate::trouble::io_error;

/// The unit that a disk writes atomically, in bytes.
pub(crate) const SECTOR: usize = 512;
const ROOT: Inode = 0;

pub(crate) type Inode = usize;

/// A copy of a file or directory, which belongs to no machine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tree {
    /// A file with its contents.
    File(Vec<u8>),
    /// A directory with its entries.
    Directory(BTreeMap<OsString, Tree>),
}

impl Tree {
    /// Returns an empty directory.
    pub fn empty() -> Self {
        Self::Directory(BTreeMap::new())
    }

    /// Returns the total length of the files, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::File(bytes) => bytes.len(),
            Self::Directory(entries) => entries.values().map(Self::size).sum(),
        }
    }
}

enum Node {
    File(File),
    Directory(Directory),
}

#[derive(Default)]
struct File {
    /// The contents that reads return.
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// The sectors in which the two may differ.
    dirty: BTreeSet<usize>,
    /// The sectors that cannot be read.
    bad: BTreeSet<usize>,
    is_locked: bool,
}

type Entries = BTreeMap<OsString, Inode>;
/// An atomic change of a directory: each name is set to an inode, or removed.
type Change = Vec<(OsString, Option<Inode>)>;

#[derive(Default)]
struct Directory {
    cached: Entries,
    durable: Entries,
    unsynced: Vec<Change>,
}

pub(crate) struct Disk {
    nodes: Vec<Node>,
    /// The number of allocations until the disk is full.
    pub(crate) room: Option<u32>,
}

impl File {
    /// Writes back the dirty sectors for which `survives` returns `true`.
    fn write_back(&mut self, mut survives: impl FnMut() -> bool) {
        if survives() {
            self.durable.resize(self.cached.len(), 0);
        }
        let end = self.cached.len().min(self.durable.len());
        for sector in std::mem::take(&mut self.dirty).into_iter().filter(|_| survives()) {
            let range = (sector * SECTOR).min(end)..((sector + 1) * SECTOR).min(end);
            self.durable[range.clone()].copy_from_slice(&self.cached[range]);
        }
    }
}

impl Directory {
    fn change(&mut self, change: Change) {
        apply(&mut self.cached, &change);
        self.unsynced.push(change);
    }

    fn write_back(&mut self, mut survives: impl FnMut() -> bool) {
        for change in std::mem::take(&mut self.unsynced).iter().filter(|_| survives()) {
            apply(&mut self.durable, change);
        }
    }
}

fn apply(entries: &mut Entries, change: &Change) {
    for (name, inode) in change {
        match inode {
            Some(inode) => entries.insert(name.clone(), *inode),
            None => entries.remove(name),
        };
    }
}

impl Disk {
    pub(crate) fn new() -> Self {
        Self { nodes: vec![Node::Directory(Directory::default())], room: None }
    }

    fn file(&mut self, inode: Inode) -> io::Result<&mut File> {
        match &mut self.nodes[inode] {
            Node::File(file) => Ok(file),
            Node::Directory(_) => Err(ErrorKind::IsADirectory.into()),
        }
    }

    fn directory(&mut self, inode: Inode) -> io::Result<&mut Directory> {
        match &mut self.nodes[inode] {
            Node::Directory(directory) => Ok(directory),
            Node::File(_) => Err(ErrorKind::NotADirectory.into()),
        }
    }

    /// Looks `path` up. The working directory is the root.
    pub(crate) fn find(&mut self, path: &Path) -> io::Result<Inode> {
        path.components().try_fold(ROOT, |inode, part| match part {
            Component::Normal(name) => {
                Ok(*self.directory(inode)?.cached.get(name).ok_or(ErrorKind::NotFound)?)
            }
            _ => Ok(inode),
        })
    }

    fn parent<'a>(&mut self, path: &'a Path) -> io::Result<(&mut Directory, &'a OsStr)> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
        let parent = self.find(parent)?;
        Ok((self.directory(parent)?, name))
    }

    fn allocate(&mut self) -> io::Result<()> {
        if let Some(room) = &mut self.room {
            *room = room.checked_sub(1).ok_or(ErrorKind::StorageFull)?;
        }
        Ok(())
    }

    fn add(&mut self, node: Node) -> Inode {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn name(&mut self, path: &Path, inode: Inode) -> io::Result<Inode> {
        if self.find(path).is_ok() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.allocate()?;
        let (directory, name) = self.parent(path)?;
        directory.change(vec![(name.to_owned(), Some(inode))]);
        Ok(inode)
    }

    pub(crate) fn open(&mut self, path: &Path, mode: Mode) -> io::Result<Inode> {
        let inode = match (self.find(path), mode) {
            (found, Mode::Read | Mode::Update) | (found @ Ok(_), Mode::Create | Mode::Truncate) => {
                found?
            }
            _ => {
                let inode = self.add(Node::File(File::default()));
                self.name(path, inode)?
            }
        };
        let file = self.file(inode)?;
        if mode == Mode::Truncate {
            file.dirty.extend(0..file.cached.len().div_ceil(SECTOR));
            file.cached.clear();
            file.bad.clear();
        }
        Ok(inode)
    }

    pub(crate) fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        let inode = self.add(Node::Directory(Directory::default()));
        self.name(path, inode).map(drop)
    }

    pub(crate) fn link(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.find(from)?;
        self.name(to, inode).map(drop)
    }

    /// Renames within one directory, which is all that the programs do.
    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if from.parent() != to.parent() {
            return Err(ErrorKind::CrossesDevices.into());
        }
        if self.list(to).is_ok_and(|entries| !entries.is_empty()) {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        let (inode, new) = (self.find(from)?, to.file_name().ok_or(ErrorKind::InvalidInput)?);
        let (directory, old) = self.parent(from)?;
        directory.change(vec![(old.to_owned(), None), (new.to_owned(), Some(inode))]);
        Ok(())
    }

    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.find(path)?;
        let (directory, name) = self.parent(path)?;
        directory.change(vec![(name.to_owned(), None)]);
        Ok(())
    }

    pub(crate) fn metadata(&self, inode: Inode) -> Metadata {
        let len = match &self.nodes[inode] {
            Node::File(file) => Some(file.cached.len() as u64),
            Node::Directory(_) => None,
        };
        Metadata::new(inode as u64, len)
    }

    pub(crate) fn list(&mut self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let inode = self.find(path)?;
        let entries = self.directory(inode)?.cached.clone().into_iter();
        Ok(entries.map(|(name, inode)| (name, self.metadata(inode).is_dir)).collect())
    }

    pub(crate) fn read(
        &mut self,
        inode: Inode,
        offset: usize,
        bytes: &mut [u8],
    ) -> io::Result<usize> {
        let file = self.file(inode)?;
        let rest = file.cached.get(offset..).unwrap_or_default();
        let mut count = rest.len().min(bytes.len());
        if let Some(bad) = file.bad.range(offset / SECTOR..).next().filter(|_| count > 0) {
            // Like Linux, return the bytes before the bad sector first.
            count = count.min((bad * SECTOR).saturating_sub(offset));
            if count == 0 {
                return Err(io_error());
            }
        }
        bytes[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    pub(crate) fn write(&mut self, inode: Inode, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let end = offset + bytes.len();
        if end > self.file(inode)?.cached.len() {
            self.allocate()?;
            self.file(inode)?.cached.resize(end, 0);
        }
        let file = self.file(inode)?;
        file.bad.retain(|bad| bad * SECTOR < offset || end < (bad + 1) * SECTOR);
        // A partial write must first read the rest of its sector.
        if file.bad.range(offset / SECTOR..end.div_ceil(SECTOR)).next().is_some() {
            return Err(io_error());
        }
        file.cached[offset..end].copy_from_slice(bytes);
        file.dirty.extend(offset / SECTOR..end.div_ceil(SECTOR));
        Ok(())
    }

    pub(crate) fn spoil(&mut self, path: &Path, offset: usize) -> io::Result<()> {
        let inode = self.find(path)?;
        self.file(inode)?.bad.insert(offset / SECTOR);
        Ok(())
    }

    pub(crate) fn remap(&mut self) {
        for node in &mut self.nodes {
            if let Node::File(file) = node {
                file.bad.clear();
            }
        }
    }

    pub(crate) fn sync(&mut self, inode: Inode) {
        match &mut self.nodes[inode] {
            Node::File(file) => file.write_back(|| true),
            Node::Directory(directory) => directory.write_back(|| true),
        }
    }

    /// Sets the state of the file's lock, and returns the earlier state.
    pub(crate) fn set_locked(&mut self, inode: Inode, is_locked: bool) -> io::Result<bool> {
        Ok(std::mem::replace(&mut self.file(inode)?.is_locked, is_locked))
    }

    /// Loses a random subset of the changes that are not durable.
    pub(crate) fn lose_power(&mut self, rng: &mut Rng) {
        let mut survives = || rng.below(2) == 0;
        for node in &mut self.nodes {
            match node {
                Node::File(file) => {
                    file.write_back(&mut survives);
                    file.cached.clone_from(&file.durable);
                }
                Node::Directory(directory) => {
                    directory.write_back(&mut survives);
                    directory.cached.clone_from(&directory.durable);
                }
            }
        }
    }

    pub(crate) fn copy(&self, inode: Inode) -> Tree {
        match &self.nodes[inode] {
            Node::File(file) => Tree::File(file.cached.clone()),
            Node::Directory(directory) => Tree::Directory(
                directory.cached.iter().map(|(name, &it)| (name.clone(), self.copy(it))).collect(),
            ),
        }
    }

    /// Durably replaces `path` with `tree`, or removes it.
    pub(crate) fn put(&mut self, path: &Path, tree: Option<&Tree>) -> io::Result<()> {
        let inode = tree.map(|tree| self.add_durable(tree));
        let (directory, name) = self.parent(path)?;
        directory.change(vec![(name.to_owned(), inode)]);
        directory.write_back(|| true);
        Ok(())
    }

    fn add_durable(&mut self, tree: &Tree) -> Inode {
        let node = match tree {
            Tree::File(bytes) => Node::File(File {
                cached: bytes.clone(),
                durable: bytes.clone(),
                ..File::default()
            }),
            Tree::Directory(entries) => {
                let cached: Entries =
                    entries.iter().map(|(name, it)| (name.clone(), self.add_durable(it))).collect();
                Node::Directory(Directory { durable: cached.clone(), cached, unsynced: Vec::new() })
            }
        };
        self.add(node)
    }
}
