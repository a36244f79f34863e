//! Detects a start with other [settings](crate::Node::settings) than those that a peer has last accepted.
//!
//! The new settings may be a mistake, which only a peer can reveal. A node that
//! [writes without a majority](crate::Node::WRITES_ALONE) would until then acknowledge writes that its peers discard.

use std::path::{Path, PathBuf};

use super::data_dir::{self, DataDirError};

/// The file with the accepted settings, each on a line.
const FILE: &str = "settings";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 1 << 16;

/// Settings that differ from the recorded ones.
pub(crate) struct EditedSettings {
    directory: PathBuf,
    text: String,
}

impl EditedSettings {
    /// Compares `settings` with the recorded ones. Records them at once if there are none, or if the node `is_alone`.
    pub(crate) fn detect(
        directory: &Path,
        settings: &[(&'static str, String)],
        is_alone: bool,
    ) -> Result<Option<Self>, DataDirError> {
        let text = String::from_iter(settings.iter().map(|(name, it)| format!("{name} {it:?}\n")));
        let edited = Self { directory: directory.to_owned(), text };
        match data_dir::read(directory, FILE, LENGTH_MAX)? {
            Some(recorded) if recorded == edited.text => Ok(None),
            Some(_) if !is_alone => Ok(Some(edited)),
            _ => edited.record().map(|()| None),
        }
    }

    /// Makes these settings the accepted ones.
    pub(crate) fn record(&self) -> Result<(), DataDirError> {
        data_dir::replace(&self.directory, FILE, &self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_count_as_edited_until_they_are_recorded() {
        let directory = tempfile::tempdir().unwrap();
        let detect = |value: &str, is_alone| {
            EditedSettings::detect(directory.path(), &[("quorum", value.into())], is_alone).unwrap()
        };
        let starts =
            [("2", false), ("1", false), ("1", false), ("2", false), ("3", true), ("3", false)];
        let edits = starts.map(|(value, is_alone)| detect(value, is_alone).is_some());
        assert_eq!(edits, [false, true, true, false, false, false]);
        detect("1", false).unwrap().record().unwrap();
        assert_eq!(["1", "3"].map(|it| detect(it, false).is_some()), [false, true]);
    }
}
