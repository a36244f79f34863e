//! The findings of `dlock doctor` for a directory.

use std::path::Path;

use super::os;
use crate::backend::engine::Finding;

/// Examines `path`, whose closest existing ancestor is `existing`.
pub(super) fn diagnose(path: &Path, existing: &Path) -> Vec<Finding> {
    let durability = match weakness(existing) {
        Some(fact) => Finding::warning("durability", fact, "use a directory on a local disk"),
        None => Finding::good("durability", "every write is synced; locks cover only this machine"),
    };
    let eviction = match ["/tmp", "/var/tmp"].iter().any(|it| path.starts_with(it)) {
        true => Finding::warning(
            "eviction",
            "the system may delete old files here, which restarts the tokens",
            "use a directory under /var/lib",
        ),
        false => {
            Finding::good("eviction", "the directory is not among the system's temporary files")
        }
    };
    let sharing = os::is_sticky(path).then(|| {
        let fact = "the directory is sticky, so only one user can compact the log";
        Finding::warning(
            "sharing",
            fact,
            "use a subdirectory with a common group and the mode 2770",
        )
    });
    [durability, eviction].into_iter().chain(sharing).collect()
}

/// Classifies a file system by its magic number from `statfs(2)`.
#[cfg(target_os = "linux")]
fn weakness(path: &Path) -> Option<&'static str> {
    match rustix::fs::statfs(path).ok()?.f_type as u32 {
        // tmpfs and ramfs
        0x0102_1994 | 0x8584_58f6 => {
            Some("the directory is in memory, so tokens restart after a reboot")
        }
        // NFS, CIFS, SMB2, Ceph, 9P and FUSE
        0x6969 | 0xff53_4d42 | 0xfe53_4d42 | 0x00c3_6400 | 0x0102_1997 | 0x6573_5546 => {
            Some("the file system may be shared, and locks do not exclude other machines")
        }
        // overlayfs
        0x794c_7630 => Some("the directory is in an overlay, which other containers do not share"),
        _ => None,
    }
}

#[cfg(not(target_os = "linux"))]
fn weakness(_path: &Path) -> Option<&'static str> {
    None
}
