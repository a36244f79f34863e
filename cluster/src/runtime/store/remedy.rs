//! The advice in errors about a node's files.

#[cfg(feature = "journal")]
use std::io::{self, ErrorKind};

/// The end of a message about files that are damaged or gone.
pub(crate) const REPLACE: &str =
    "; if the other nodes are intact, replace the node as after a lost disk";

/// Returns the end of a message about `error`, which is empty if no remedy is known.
#[cfg(feature = "journal")]
pub(crate) fn of(error: &io::Error) -> &'static str {
    const EIO: i32 = 5;
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            "; enlarge the disk, and delete no data files"
        }
        ErrorKind::InvalidData => REPLACE,
        ErrorKind::PermissionDenied => {
            "; the node's user must own the directory and all files in it"
        }
        _ if cfg!(unix) && error.raw_os_error() == Some(EIO) => {
            "; check the disk before you start the node again"
        }
        _ => "",
    }
}

/// Returns the message of `error`, with the remedy for its source.
#[cfg(feature = "journal")]
pub(super) fn advised(error: &dyn std::error::Error) -> String {
    format!("{error}{}", error.source().and_then(|it| it.downcast_ref()).map_or("", of))
}
