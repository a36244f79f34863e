//! Draws mutations from the list of `cargo-mutants`.

use std::fs;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, ensure};
use launcher::cargo;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const PACKAGES: [&str; 8] =
    ["bully", "calls", "cluster", "dlock", "dlock-client", "quorum", "raft", "wal"];
/// The parts of the paths that the suite's build lacks, or that only plant bugs.
const OMITTED: [&str; 4] = ["/no_", "/src/bin/", "/mutants.rs", "/tests/"];

/// A small change of the source.
pub(crate) struct Mutation {
    /// The position in the sample, and the number of the switch.
    pub(crate) id: usize,
    /// The description by `cargo-mutants`, which begins with the file and the line.
    pub(crate) name: String,
    pub(crate) file: String,
    /// The kind of the mutation, such as `FnValue`.
    pub(crate) genre: String,
    /// The bytes of the file that `replacement` replaces.
    pub(crate) range: Range<usize>,
    pub(crate) replacement: String,
}

impl Mutation {
    /// Returns the part `within` of `source`, with the mutation applied.
    pub(crate) fn apply(&self, source: &str, within: Range<usize>) -> String {
        let (before, after) = (within.start..self.range.start, self.range.end..within.end);
        [&source[before], &self.replacement, &source[after]].concat()
    }
}

/// Returns the mutations of the files that count towards line coverage, in the order that `seed` determines.
pub(crate) fn draw(root: &Path, seed: u64, matching: &[String]) -> anyhow::Result<Vec<Mutation>> {
    let mut list = cargo(&["mutants", "--list", "--json"]);
    list.args(PACKAGES.map(|it| ["--package", it]).as_flattened()).current_dir(root);
    let output = list.output().context("cannot start cargo")?;
    ensure!(
        output.status.success(),
        "`cargo mutants` failed; `cargo install cargo-mutants` installs it: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let mut entries: Vec<Value> =
        serde_json::from_slice(&output.stdout).context("the output of `cargo mutants`")?;
    let excluded = fs::read_to_string(root.join(".ci/coverage-excluded"))?;
    let excluded = Vec::from_iter(excluded.lines().filter(|it| !it.is_empty()));
    entries.retain(|entry| {
        let (name, file) = (text(entry, "name"), text(entry, "file"));
        !excluded.iter().any(|it| file.starts_with(it))
            && !OMITTED.iter().any(|it| file.contains(it))
            && (matching.is_empty() || matching.iter().any(|it| name.contains(it)))
    });
    ensure!(!entries.is_empty(), "no mutation matches {matching:?}");
    entries.sort_by_cached_key(|entry| xxh3_64_with_seed(text(entry, "name").as_bytes(), seed));
    entries.iter().enumerate().map(|(id, entry)| parse(root, id, entry)).collect()
}

fn parse(root: &Path, id: usize, entry: &Value) -> anyhow::Result<Mutation> {
    let [name, file, genre, replacement] =
        ["name", "file", "genre", "replacement"].map(|it| text(entry, it).to_owned());
    let source = fs::read_to_string(root.join(&file)).with_context(|| file.clone())?;
    let [start, end] = ["start", "end"].map(|it| offset(&source, &entry["span"][it]));
    let (start, end) = start.zip(end).with_context(|| format!("{name}: no such position"))?;
    Ok(Mutation { id, name, file, genre, range: start..end, replacement })
}

fn text<'a>(entry: &'a Value, field: &str) -> &'a str {
    entry[field].as_str().unwrap_or_default()
}

/// Converts a line and a column, which count characters from 1, to an offset in bytes.
fn offset(source: &str, position: &Value) -> Option<usize> {
    let [line, column] = ["line", "column"].map(|it| position[it].as_u64()?.checked_sub(1));
    let start: usize = source.split_inclusive('\n').take(line? as usize).map(str::len).sum();
    Some(start + source[start..].char_indices().nth(column? as usize)?.0)
}

#[cfg(test)]
mod tests {
    use super::offset;

    #[test]
    fn columns_count_characters() {
        let at = |line: u64, column: u64| {
            offset("a\n× < b\n", &serde_json::json!({ "line": line, "column": column }))
        };
        assert_eq!([at(1, 1), at(2, 3), at(0, 1), at(3, 1)], [Some(0), Some(5), None, None]);
    }
}
