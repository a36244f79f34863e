//! The advice in errors about a node's files and resources.

use std::io::{self, ErrorKind};
#[cfg(feature = "journal")]
use std::path::Path;

#[cfg(feature = "journal")]
use super::OpenError;

/// The end of a message about files that are damaged or gone.
pub(crate) const REPLACE: &str =
    "; if the other nodes are intact, replace the node as after a lost disk";

/// Returns the end of a message about `error` on a node's data, which is empty if no remedy is known.
pub(crate) fn of(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            "; enlarge the disk, and delete no data files"
        }
        ErrorKind::InvalidData => REPLACE,
        ErrorKind::PermissionDenied => {
            "; the node's user must own the directory and all files in it"
        }
        _ => remedy_for(error),
    }
}

/// Returns the end of a message about `error` on any file or socket, which is empty if no remedy is known.
pub fn remedy_for(error: &io::Error) -> &'static str {
    const EIO: i32 = 5;
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    match error.raw_os_error().filter(|_| cfg!(unix)) {
        Some(EIO) => "; check the disk before you try again",
        Some(ENFILE | EMFILE) => "; raise the limit on open files",
        _ if error.kind() == ErrorKind::FileTooLarge => "; raise the limit on the size of files",
        _ => "",
    }
}

/// Returns a function that describes the failure to `attempt` something on `path` while a journal is opened.
#[cfg(feature = "journal")]
pub(super) fn cannot(attempt: &str, path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    move |error| OpenError::Failed {
        because: format!("cannot {attempt} {}: {error}{}", path.display(), of(&error)),
    }
}

/// Returns the message of `error`, with the remedy for its source.
#[cfg(feature = "journal")]
pub(super) fn advised(error: &dyn std::error::Error) -> String {
    format!("{error}{}", error.source().and_then(|it| it.downcast_ref()).map_or("", of))
}
