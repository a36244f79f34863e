//! Limits the number of items on the front page of each pattern.

use anyhow::ensure;
use launcher::say;
use serde_json::Value;

use super::names::Item;
use crate::metadata::{list, text};

const ITEMS_MAX: usize = 25;

/// Fails if the documented root of one of the `crates` has too many types, traits and functions.
pub(super) fn check(documents: &[Value], crates: &[&str]) -> anyhow::Result<()> {
    let roots = documents.iter().filter_map(|it| Item::find(it, &it["root"]));
    for root in roots.filter(|root| crates.contains(&root.name())) {
        let count = root.members(&root.inner().1["items"]).filter(|&it| is_counted(it)).count();
        let summary = format!("the root of {} has {count} documented items", root.name());
        ensure!(count <= ITEMS_MAX, "{summary}; move all but {ITEMS_MAX} into modules");
        say!("{summary}")?;
    }
    Ok(())
}

fn is_counted(item: Item<'_>) -> bool {
    let kind = match item.inner() {
        ("use", import) => text(&item.document["paths"][import["id"].to_string()]["kind"]),
        (kind, _) => kind,
    };
    let is_hidden = list(&item.json["attrs"]).any(|it| it["other"] == "#[doc(hidden)]");
    item.is_public() && !is_hidden && !matches!(kind, "module" | "constant")
}
