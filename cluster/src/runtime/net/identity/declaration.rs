//! The facts that a node states about itself in a handshake.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::marks::Mark;
use super::origin::{Ancestry, Origin};
use crate::{InvalidConfig, Settings};

/// The maximum length of a value. Longer values are truncated and suffixed with a hash, so that a declaration fits into
/// the first frame.
const VALUE_MAX: usize = 96;
/// The maximum size of the settings in the first frame, in bytes.
const SETTINGS_MAX: usize = 560;
/// The name under which a declaration has the lineage of a founded cluster. Earlier releases ignore a setting that they
/// do not know, but would refuse a further field.
pub(super) const LINEAGE: &str = "@lineage";
/// The name under which a declaration has the summary of the skipped entries, if there are any.
pub(super) const SKIPPED: &str = "@skip";
/// The name that a declaration has if the sender [has stored its voters](crate::Node::has_stored_voters).
pub(super) const RECONFIGURED: &str = "@voters";
/// The name under which a declaration has the version of the receiver's roster entry, if a recovery has ever declared that
/// id lost.
pub(super) const REUSED: &str = "@lost";

/// The part of a hello or a welcome that only nodes send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Declaration {
    pub(super) settings: Vec<(String, String)>,
    /// The sender's latest mark, if it has a directory.
    pub(crate) own: Option<Mark>,
    /// The marks that the sender has stored for the receiver.
    pub(super) yours: Vec<Mark>,
    pub(super) ancestry: Ancestry,
}

impl Declaration {
    /// Returns the declaration for a client, which compares only the origin.
    pub(crate) fn for_client(origin: Origin) -> Self {
        let settings =
            Vec::from_iter(origin.founded().map(|it| (LINEAGE.to_owned(), it.to_string())));
        Self { settings, own: None, yours: Vec::new(), ancestry: origin.ancestry() }
    }

    /// Returns `true` if a hello must not omit this declaration. An earlier release would mistake a restored node for a
    /// later boot of its own peer.
    pub(crate) fn is_required(&self) -> bool {
        matches!(self.ancestry, Ancestry::Restored(_))
    }

    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|setting| setting.0 == name).map(|setting| &*setting.1)
    }

    /// Returns `true` if the sender has a directory, and accepts lineages and rosters on every connection.
    pub(crate) fn is_current(&self) -> bool {
        self.setting(LINEAGE).is_some()
    }

    /// Returns `true` if the sender has no data, and has met no peer.
    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self.ancestry, Ancestry::Undecided { .. })
    }

    /// Returns the version under [`REUSED`], or 0.
    pub(crate) fn reused_at(&self) -> u64 {
        self.setting(REUSED).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin::from_parts(self.ancestry, self.setting(LINEAGE).and_then(|text| text.parse().ok()))
    }
}

/// Returns the settings in the form used in a declaration.
///
/// # Errors
/// Fails if the settings do not fit into the first frame.
pub(crate) fn declared(
    settings: &Settings,
    is_empty: bool,
) -> Result<Vec<(&'static str, String)>, InvalidConfig> {
    let shorten = |value: &str| match value.floor_char_boundary(VALUE_MAX) {
        at if at < value.len() => {
            format!("{}… {:x}", &value[..at], xxh3_64(value.as_bytes()))
        }
        _ => value.to_owned(),
    };
    let declared: Vec<_> =
        settings.compared(is_empty).map(|(name, it)| (name, shorten(it))).collect();
    let bytes: usize = declared.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    if bytes > SETTINGS_MAX {
        return Err(InvalidConfig::new(
            "settings",
            format_args!("{bytes} bytes"),
            format!("at most {SETTINGS_MAX}"),
        ));
    }
    Ok(declared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_up_to_the_limits_are_declared_verbatim() {
        // Each setting takes 80 bytes, including two length prefixes.
        let full = (0..6).fold(Settings::new(), |it, _| it.with("name", "x".repeat(74)));
        let with = |len| declared(&full.clone().with("last", "x".repeat(len)), false);
        assert_eq!(with(74).unwrap()[6], ("last", "x".repeat(74)));
        assert_eq!(with(75).unwrap_err().value, "561 bytes");
    }
}
