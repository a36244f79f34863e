//! Checks that links point to existing files and headings.

use std::fs;
use std::path::{Path, PathBuf};

use crate::markdown::{anchors, pages, prose, targets};
use crate::root;

/// Returns the reason why the link from `page` to `target` is broken, if it is. External links are not checked.
fn dead(page: &Path, target: &str) -> Option<String> {
    if target.contains("://") {
        return None;
    }
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if !path.exists() {
        return Some(format!("there is no {}", path.display()));
    }
    let docs = root().join("docs");
    let is_in_book = |path: &Path| match (path.canonicalize(), docs.canonicalize()) {
        (Ok(path), Ok(docs)) => path.starts_with(docs),
        _ => false,
    };
    if is_in_book(page) && !is_in_book(&path) {
        return Some(format!("{} is not part of the book", path.display()));
    }
    if anchor.is_empty() {
        return None;
    }
    let headings = anchors(&fs::read_to_string(&path).unwrap_or_default());
    let is_there = headings.iter().any(|heading| heading == anchor);
    (!is_there).then(|| format!("#{anchor} is none of {headings:?}"))
}

fn all_pages() -> Vec<PathBuf> {
    let mut all = pages(&root().join("docs"));
    all.extend(["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md"].map(|name| root().join(name)));
    all
}

#[test]
fn no_link_is_dead() {
    let (mut count, mut problems) = (0, Vec::new());
    for page in all_pages() {
        let text = fs::read_to_string(&page).expect("the page can be read");
        for (number, line) in prose(&text) {
            for target in targets(line) {
                count += 1;
                if let Some(why) = dead(&page, &target) {
                    problems.push(format!("{}:{number}: {target}: {why}", page.display()));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(count > 100, "only {count} links were found");
}

#[test]
fn every_page_of_the_guide_is_in_the_book() {
    let docs = root().join("docs");
    let summary = docs.join("SUMMARY.md");
    let text = fs::read_to_string(&summary).expect("the book has a table of contents");
    let listed: Vec<PathBuf> =
        text.lines().flat_map(targets).map(|target| docs.join(target)).collect();
    let missing: Vec<PathBuf> = pages(&docs)
        .into_iter()
        .filter(|page| *page != summary && !listed.contains(page))
        .collect();
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:?}");
}
