//! Settings that must be equal on all nodes of a cluster.

use std::fmt;

/// Named values that must be equal on all nodes of a cluster.
///
/// Servers exchange their settings when they connect, and refuse a peer that has a different value. A setting that only
/// one side defines is not compared.
///
/// ```
/// use cluster::Settings;
///
/// let settings = Settings::new().with("replication", 3).with("mode", "guarded");
/// assert_eq!(settings.get("replication"), Some("3"));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Settings(Vec<Setting>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Setting {
    name: &'static str,
    value: String,
    is_for_founding: bool,
}

impl Settings {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a setting. Values are compared as text.
    pub fn with(mut self, name: &'static str, value: impl fmt::Display) -> Self {
        self.0.push(Setting { name, value: value.to_string(), is_for_founding: false });
        self
    }

    /// Adds a setting that matters only while a cluster is bootstrapped. The setting is compared only between nodes
    /// that both started with an empty disk.
    pub fn with_founding(mut self, name: &'static str, value: impl fmt::Display) -> Self {
        self.0.push(Setting { name, value: value.to_string(), is_for_founding: true });
        self
    }

    /// Adds all settings of `other`.
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Returns the value of the setting `name`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|setting| setting.name == name).map(|setting| setting.value.as_str())
    }

    /// Returns the names and values to compare with peers. `is_empty` is whether the node started with an empty disk.
    #[cfg(feature = "net")]
    pub(crate) fn compared(&self, is_empty: bool) -> impl Iterator<Item = (&'static str, &str)> {
        let compared = self.0.iter().filter(move |setting| is_empty || !setting.is_for_founding);
        compared.map(|setting| (setting.name, setting.value.as_str()))
    }
}
