//! A node's data directory, with its lock and its node metadata file.

use std::io;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use platform::fs::{self, File, Mode};
use wal::{Files, Os, OsLock, Wal};

use crate::NodeId;
use crate::net::id::{ClusterId, Incarnation};
use crate::runtime::store::{NODE_FILE as FILE, NODE_LOCK as LOCK, remedy, restrict_to_owner};

/// Marks a directory in which a node began by joining, until [the join is complete](crate::net::Server::complete_join).
pub(crate) const JOINING_FILE: &str = "joining";
/// The last line of the metadata file. Releases up to 7e28fff ignore it, and drop it when they start.
const FORMAT: &str = "format 2";
/// The maximum size of a valid metadata file, in bytes.
const LENGTH_MAX: u64 = 1024;

/// The error returned when a data directory cannot be used. Apart from the lock file, the directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another server is running in the directory, in this or another process.
    #[error("{} is locked, expected nobody else to have this directory: stop the process that uses it", path.display())]
    Locked {
        /// The path of the lock file.
        path: PathBuf,
    },
    /// The directory belongs to another node, cluster or protocol, or is known to be an old copy.
    #[error("{} is of {found}, expected {expected}", path.display())]
    Foreign {
        /// The path of the metadata file, or of the directory if it is an old copy.
        path: PathBuf,
        /// The node that owns the directory.
        found: String,
        /// The expected owner.
        expected: String,
    },
    /// The node metadata file is malformed.
    #[error("{} is not a valid node metadata file: {problem}{}", path.display(), remedy::REPLACE)]
    Unreadable {
        /// The path of the file.
        path: PathBuf,
        /// A description of the problem.
        problem: String,
    },
    /// A file system operation failed.
    #[error("cannot {attempt} {}: {source}{}", path.display(), remedy::of(source))]
    Failed {
        /// The operation that failed.
        attempt: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// The contents of the node metadata file, which has the lines `cluster orders`, `node n1`, `incarnation 7`,
/// `pattern raft` and `format 2`. The pattern is absent if the protocol has no name or an earlier release wrote the file.
/// The name of the cluster is empty from a restore until the node's first start.
#[derive(Debug, PartialEq, Eq)]
struct NodeMetadata {
    cluster: String,
    node: String,
    incarnation: Incarnation,
    pattern: Option<String>,
    /// Whether the file has the line [`FORMAT`].
    has_format_line: bool,
}

/// The cluster, the node and the protocol to which a directory belongs.
pub(crate) type Owner<'a> = (&'a ClusterId, NodeId, &'a str);

/// A data directory, locked until this is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: OsLock,
}

impl DataDir {
    /// Locks the directory at `path`, and creates it durably if it does not exist.
    pub(crate) fn enter(path: &Path) -> Result<Self, DataDirError> {
        let mut files = Os::open(path).map_err(failed("make", path))?;
        let file = path.join(LOCK);
        restrict_to_owner(&file);
        match files.lock(LOCK).map_err(failed("lock", &file))? {
            Some(lock) => Ok(Self { path: path.to_owned(), _lock: lock }),
            None => Err(DataDirError::Locked { path: file }),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Durably reserves an unused directory for `node` of the protocol `pattern`, in any cluster.
    pub(crate) fn reserve(&self, node: NodeId, pattern: &str) -> Result<(), DataDirError> {
        NodeMetadata::new("", node, pattern).write(&self.path)
    }

    /// Checks that the directory is unused or belongs to `owner`.
    pub(crate) fn check_owner(&self, owner: Owner<'_>) -> Result<(), DataDirError> {
        self.next_metadata(owner).map(drop)
    }

    /// Returns `true` if the latest start in the directory of `owner` was one of 7e28fff or an earlier release.
    pub(crate) fn was_run_by_earlier_release(
        &self,
        owner: Owner<'_>,
    ) -> Result<bool, DataDirError> {
        self.check_owner(owner)?;
        Ok(NodeMetadata::read(&self.path)?.is_some_and(|it| !it.has_format_line))
    }

    /// Starts the next incarnation of a node and durably records `owner`. Returns the incarnation, and whether the node
    /// has run in this directory before.
    pub(crate) fn next_incarnation(
        &self,
        owner: Owner<'_>,
    ) -> Result<(Incarnation, bool), DataDirError> {
        let (own, has_lived) = self.next_metadata(owner)?;
        own.write(&self.path)?;
        Ok((own.incarnation, has_lived))
    }

    fn next_metadata(
        &self,
        (cluster, node, pattern): Owner<'_>,
    ) -> Result<(NodeMetadata, bool), DataDirError> {
        let before = NodeMetadata::read(&self.path)?;
        let mut own = NodeMetadata::new(&cluster.to_string(), node, pattern);
        if let Some(before) = before.as_ref().filter(|it| !own.may_follow(it)) {
            let (found, mut expected) =
                (before.owner(), format!("{}: check the id and the directory", own.owner()));
            if before.is_reservation() {
                expected += "; if the restore was wrong, empty it and repeat the restore";
            } else if (&own.cluster, &own.pattern) == (&before.cluster, &before.pattern) {
                expected += &format!(
                    "; if it is a copy, empty it; to reuse the original, first run `members forget {0}`, with {0} \
                     running if the majority needs it, and then empty it",
                    before.node
                );
            }
            return Err(DataDirError::Foreign { path: self.path.join(FILE), found, expected });
        }
        let before = before.filter(|it| !it.is_reservation());
        own.incarnation = before.as_ref().map_or(own.incarnation, |it| it.incarnation.next());
        Ok((own, before.is_some()))
    }
}

/// Checks that `directory` is not itself a journal, which would refuse to open with a server's files in it.
pub(crate) fn check_not_journal(directory: &Path) -> Result<(), DataDirError> {
    if !is_log(directory)? {
        return Ok(());
    }
    let (path, found) = (directory.to_owned(), "a node's journal".to_owned());
    let expected = "a data directory: check the directory, and use its parent".to_owned();
    Err(DataDirError::Foreign { path, found, expected })
}

/// Checks that `directory` is not an unused part of the data directory of `owner`, such as its storage.
pub(crate) fn check_not_nested(
    directory: &Path,
    (cluster, node, pattern): Owner<'_>,
) -> Result<(), DataDirError> {
    let own = NodeMetadata::new(&cluster.to_string(), node, pattern);
    let is_own =
        |path: &&Path| matches!(NodeMetadata::read(path), Ok(Some(it)) if own.may_follow(&it));
    // The path may leave a directory again, as in `../n1`.
    let is_plain = directory.components().all(|it| it != Component::ParentDir);
    let outer = directory.ancestors().skip(1).find(is_own);
    let Some(outer) = outer.filter(|_| is_plain) else { return Ok(()) };
    if has(directory, FILE)? {
        return Ok(());
    }
    Err(DataDirError::Foreign {
        path: directory.to_owned(),
        found: format!("the data directory of {node}"),
        expected: format!(
            "that directory itself: correct the options, and use `{}`",
            fs::parent(&outer.join(FILE)).display()
        ),
    })
}

/// Checks that `directory` does not belong to another protocol than `pattern`.
#[cfg(feature = "cli")]
pub(crate) fn check_pattern(directory: &Path, pattern: &str) -> Result<(), DataDirError> {
    let stored = NodeMetadata::read(directory)?.and_then(|it| it.pattern);
    let Some(stored) = stored.filter(|it| it != pattern) else { return Ok(()) };
    Err(DataDirError::Foreign {
        path: directory.join(FILE),
        found: format!("pattern {stored}"),
        expected: format!("pattern {pattern}: use the program that runs this node"),
    })
}

/// Fails if a server is running in `directory`.
#[cfg(feature = "cli")]
pub(crate) fn check_unused(directory: &Path) -> Result<(), DataDirError> {
    has(directory, LOCK)?.then(|| DataDir::enter(directory)).transpose().map(drop)
}

/// Returns the node that owns `directory`, or `None` if no server has started there and no restore has named a node.
///
/// # Errors
/// Returns [`DataDirError::Unreadable`] if the node metadata file is malformed, and [`DataDirError::Failed`] if it
/// cannot be read.
pub fn owner_of(directory: impl AsRef<Path>) -> Result<Option<NodeId>, DataDirError> {
    let directory = directory.as_ref();
    let Some(metadata) = NodeMetadata::read(directory)? else { return Ok(None) };
    let id = metadata.node.strip_prefix('n').and_then(|number| number.parse().ok());
    match id {
        Some(id) => Ok(Some(NodeId::new(id))),
        None => Err(unreadable(directory, "its second line names no node")),
    }
}

impl NodeMetadata {
    fn new(cluster: &str, node: NodeId, pattern: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            node: node.to_string(),
            incarnation: Incarnation::first(),
            pattern: (!pattern.is_empty()).then(|| pattern.to_owned()),
            has_format_line: true,
        }
    }

    fn is_reservation(&self) -> bool {
        self.cluster.is_empty()
    }

    fn read(directory: &Path) -> Result<Option<Self>, DataDirError> {
        let text = match read(directory, FILE, LENGTH_MAX) {
            Ok(Some(text)) => text,
            Ok(None) => return Ok(None),
            Err(DataDirError::Failed { source, .. })
                if source.kind() == io::ErrorKind::InvalidData =>
            {
                return Err(unreadable(directory, source.to_string()));
            }
            Err(error) => return Err(error),
        };
        let mut lines = text.lines();
        let mut field = |name: &str| {
            let value = lines.next().and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value.map(str::to_owned)
        };
        let [cluster, node, incarnation, pattern] =
            ["cluster", "node", "incarnation", "pattern"].map(&mut field);
        let incarnation = incarnation.and_then(|number| number.parse().ok()).map(Incarnation::new);
        match (cluster, node, incarnation) {
            (Some(cluster), Some(node), Some(incarnation)) => {
                let has_format_line = text.lines().any(|line| line == FORMAT);
                Ok(Some(Self { cluster, node, incarnation, pattern, has_format_line }))
            }
            (None, _, _) => Err(unreadable(directory, "its first line names no cluster")),
            (_, None, _) => Err(unreadable(directory, "its second line names no node")),
            (_, _, None) => Err(unreadable(directory, "its third line has no valid incarnation")),
        }
    }

    fn write(&self, directory: &Path) -> Result<(), DataDirError> {
        let Self { cluster, node, incarnation, pattern, .. } = self;
        let mut text =
            format!("cluster {cluster}\nnode {node}\nincarnation {}\n", incarnation.get());
        if let Some(pattern) = pattern {
            text += &format!("pattern {pattern}\n");
        }
        replace(directory, FILE, &format!("{text}{FORMAT}\n"))
    }

    /// Returns `true` if `before` describes the same node, cluster and protocol.
    fn may_follow(&self, before: &Self) -> bool {
        let same =
            (before.is_reservation() || self.cluster == before.cluster) && self.node == before.node;
        same && (before.pattern.is_none() || self.pattern == before.pattern)
    }

    fn owner(&self) -> String {
        let pattern = self.pattern.as_ref().map(|it| format!(", pattern {it}"));
        let node = format!("node {}{}", self.node, pattern.unwrap_or_default());
        match self.is_reservation() {
            true => format!("a restore for {node}"),
            false => format!("cluster {}, {node}", self.cluster),
        }
    }
}

/// Replaces the file `name` in `directory` atomically and durably.
pub(crate) fn replace(directory: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    let draft = directory.join(format!("{name}.new"));
    let written = File::open(&draft, Mode::Truncate).and_then(|file| {
        file.write_at(0, text.as_bytes())?;
        file.sync()
    });
    written.map_err(failed("write", &draft))?;
    restrict_to_owner(&draft);
    fs::rename(&draft, &directory.join(name)).map_err(failed("rename", &draft))?;
    fs::sync_dir(directory).map_err(failed("sync", directory))
}

/// Returns `true` if `directory` has an entry called `name`.
pub(crate) fn has(directory: &Path, name: &str) -> Result<bool, DataDirError> {
    let path = directory.join(name);
    fs::exists(&path).map_err(failed("check", &path))
}

/// Returns `true` if `directory` contains the segments of a log.
pub(crate) fn is_log(directory: &Path) -> Result<bool, DataDirError> {
    Wal::exists(directory).map_err(failed("read", directory))
}

/// Creates the empty file `name` in `directory` durably.
pub(crate) fn create_marker(directory: &Path, name: &str) -> Result<(), DataDirError> {
    let path = directory.join(name);
    File::open(&path, Mode::Create)
        .and_then(|_| fs::sync_dir(directory))
        .map_err(failed("write", &path))
}

/// Removes the file `name` from `directory` durably, if it exists.
pub(crate) fn remove(directory: &Path, name: &str) -> Result<(), DataDirError> {
    let path = directory.join(name);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs::sync_dir(directory)).map_err(failed("remove", &path)),
    }
}

/// Reads the file `name` in `directory`, which may have at most `max` bytes. Returns `None` if it does not exist.
pub(crate) fn read(directory: &Path, name: &str, max: u64) -> Result<Option<String>, DataDirError> {
    let path = directory.join(name);
    let text = fs::if_present(fs::read_to_string(&path, max)).map_err(failed("read", &path))?;
    // An editor may have added a byte order mark.
    Ok(text.map(|it| it.trim_start_matches('\u{feff}').to_owned()))
}

/// Like [`read`], but also parses the file.
pub(crate) fn parse<T: FromStr<Err: ToString>>(
    directory: &Path,
    name: &str,
    max: u64,
) -> Result<Option<T>, DataDirError> {
    let invalid = |problem: T::Err| io::Error::new(io::ErrorKind::InvalidData, problem.to_string());
    let parsed = read(directory, name, max)?.map(|text| text.parse().map_err(invalid));
    parsed.transpose().map_err(failed("read", &directory.join(name)))
}

pub(crate) fn failed(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    let path = path.to_owned();
    move |source| DataDirError::Failed { attempt, path, source }
}

fn unreadable(directory: &Path, problem: impl Into<String>) -> DataDirError {
    DataDirError::Unreadable { path: directory.join(FILE), problem: problem.into() }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use super::*;

    fn cluster(name: &str) -> ClusterId {
        ClusterId::new(name).expect("a name")
    }

    fn next_incarnation(
        directory: &Path,
        name: &str,
        node: u32,
        pattern: &str,
    ) -> Result<(Incarnation, bool), DataDirError> {
        DataDir::enter(directory)?.next_incarnation((&cluster(name), NodeId::new(node), pattern))
    }

    fn own(directory: &Path) -> Result<(Incarnation, bool), DataDirError> {
        next_incarnation(directory, "orders", 1, "raft")
    }

    #[test]
    fn each_start_increments_the_incarnation() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("of/n1");
        let next = || own(&path).expect("its own").0;
        let first = next();
        assert_eq!([next(), next()], [first.next(), first.next().next()]);
        // A crash during an update leaves a temporary file with arbitrary contents.
        fs::write(path.join("passport.new"), "cluster").expect("it is written");
        assert_eq!(next(), Incarnation::new(first.get() + 3));
    }

    /// Peers would mistake a node with a lower incarnation for an old copy of the directory.
    #[test]
    fn incarnation_does_not_decrease_after_the_directory_is_lost() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("n1");
        let (before, _) = own(&path).expect("its own");
        fs::remove_dir_all(&path).expect("it is lost");
        let (after, has_lived) = own(&path).expect("no owner");
        assert!(after >= before && !has_lived);
    }

    #[test]
    fn foreign_directory_is_rejected_and_left_unchanged() {
        let directory = tempfile::tempdir().expect("a directory");
        let (first, _) = own(directory.path()).expect("its own");
        for (name, node, pattern) in [
            ("orders", 2, "raft"),
            ("others", 1, "raft"),
            ("orders", 1, "dlock"),
            ("orders", 1, ""),
        ] {
            let refused = next_incarnation(directory.path(), name, node, pattern);
            let Err(DataDirError::Foreign { found, .. }) = refused else {
                panic!("{refused:?}, expected a refusal")
            };
            assert_eq!(found, "cluster orders, node n1, pattern raft");
        }
        assert_eq!(own(directory.path()).expect("its own"), (first.next(), true));
        assert_eq!(owner_of(directory.path()).expect("readable"), Some(NodeId::new(1)));
    }

    #[test]
    fn reserved_directory_accepts_only_its_node_and_protocol() {
        let directory = tempfile::tempdir().expect("a directory");
        let reserve = DataDir::enter(directory.path()).map(|it| it.reserve(NodeId::new(1), "raft"));
        reserve.expect("unlocked").expect("it is written");
        for (node, pattern) in [(2, "raft"), (1, "dlock")] {
            let refused = next_incarnation(directory.path(), "orders", node, pattern);
            let text = refused.expect_err("another owner").to_string();
            assert!(text.contains("a restore for node n1, pattern raft"), "{text}");
        }
        assert!(!own(directory.path()).expect("its own").1, "the node has not run before");
        assert!(next_incarnation(directory.path(), "others", 1, "raft").is_err());
    }

    #[test]
    fn only_another_node_may_start_inside_a_data_directory() {
        let (directory, orders) = (tempfile::tempdir().expect("a directory"), cluster("orders"));
        own(directory.path()).expect("its own");
        for (path, node, is_accepted) in
            [("", 1, true), ("table/n1", 1, false), ("../new", 1, true), ("n2", 2, true)]
        {
            let checked = check_not_nested(
                &directory.path().join(path),
                (&orders, NodeId::new(node), "raft"),
            );
            assert_eq!(checked.is_ok(), is_accepted, "{path}: {checked:?}");
        }
    }

    /// Earlier releases did not record the protocol in the metadata file.
    #[test]
    fn metadata_without_a_service_type_is_upgraded_at_startup() {
        let directory = tempfile::tempdir().expect("a directory");
        assert_eq!(owner_of(directory.path()).expect("no owner"), None);
        let old = "cluster orders\nnode n1\nincarnation 7\n";
        fs::write(directory.path().join(FILE), old).expect("it is written");
        assert_eq!(own(directory.path()).expect("its own"), (Incarnation::new(8), true));
        let refused = next_incarnation(directory.path(), "orders", 1, "dlock");
        assert_matches!(refused, Err(DataDirError::Foreign { .. }));
    }

    #[test]
    fn malformed_metadata_file_is_rejected() {
        let directory = tempfile::tempdir().expect("a directory");
        let long = "x".repeat(5000);
        for text in ["", "cluster orders", "cluster orders\nnode n1\nincarnation -1\n", &long] {
            fs::write(directory.path().join(FILE), text).expect("it is written");
            let refused = own(directory.path());
            assert!(matches!(refused, Err(DataDirError::Unreadable { .. })), "{text:?}");
        }
    }
}
