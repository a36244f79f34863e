//! Checks that no crate claims an older Rust than its dependencies need.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, ensure};
use launcher::say;
use serde_json::Value;

use crate::metadata::{list, metadata, text};

/// Fails if a crate, with all its features enabled, has a dependency with a higher `rust-version` than its own.
pub(crate) fn check() -> anyhow::Result<()> {
    let host = Command::new("rustc").args(["--print", "host-tuple"]).output();
    let host = String::from_utf8(host.context("cannot start rustc")?.stdout)?;
    let problems = problems(&metadata(&["--all-features", "--filter-platform", host.trim()])?);
    ensure!(problems.is_empty(), "rust-version is too low: {}", problems.join("; "));
    say!("── the rust-version of each crate: ok")?;
    Ok(())
}

fn problems(metadata: &Value) -> Vec<String> {
    let (packages, nodes) = (by_id(&metadata["packages"]), by_id(&metadata["resolve"]["nodes"]));
    let mut problems = Vec::new();
    for member in list(&metadata["workspace_members"]).map(text) {
        let (mut left, mut needed) = (vec![member], BTreeSet::new());
        while let Some(id) = left.pop() {
            let is_built = |it: &&Value| list(&it["dep_kinds"]).any(|it| it["kind"] != "dev");
            let dependencies = list(&nodes[id]["deps"]).filter(is_built).map(|it| text(&it["pkg"]));
            left.extend(dependencies.filter(|&id| needed.insert(id)));
        }
        let own = packages[member];
        let newest = needed.iter().map(|id| packages[id]).max_by_key(|it| version(it));
        if let Some(newest) = newest.filter(|newest| version(newest) > version(own)) {
            let [own, newest] =
                [own, newest].map(|it| (text(&it["name"]), text(&it["rust_version"])));
            problems.push(format!("{} says {}, but {} needs {}", own.0, own.1, newest.0, newest.1));
        }
    }
    problems
}

fn by_id(values: &Value) -> BTreeMap<&str, &Value> {
    list(values).map(|value| (text(&value["id"]), value)).collect()
}

/// Returns the package's `rust-version` as major, minor and patch, or zeroes if it is not set.
fn version(package: &Value) -> [u32; 3] {
    let mut parts = text(&package["rust_version"]).split('.');
    [(); 3].map(|()| parts.next().and_then(|part| part.parse().ok()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn minimum_rust_version_counts_indirect_but_not_dev_dependencies() {
        let package = |id: &str, rust: &str| json!({"id": id, "name": id, "rust_version": rust});
        let node = |id: &str, pkg: &str, kind: Option<&str>| json!({"id": id, "deps": [{"pkg": pkg, "dep_kinds": [{"kind": kind}]}]});
        let metadata = json!({
            "workspace_members": ["top", "store"],
            "packages": [
                package("top", "1.88"), package("store", "1.90"), package("engine", "1.90.0"), package("tool", "1.100"),
            ],
            "resolve": {"nodes": [
                node("top", "store", None), node("store", "engine", None), node("engine", "tool", Some("dev")),
            ]},
        });
        assert_eq!(problems(&metadata), ["top says 1.88, but store needs 1.90"]);
    }
}
