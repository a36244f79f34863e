//! `cargo xtask api`: compares the public API of the libraries with that of the last release.
//!
//! `xtask/api/` holds one listing per library, made from rustdoc's JSON output with every feature enabled. Each line is
//! one fact that a program may rely on, followed by the features that it needs. A released fact must stay true.
//! The listings were made on Linux; other systems lack parts of `harness`.
//!
//! `cargo-semver-checks` cannot replace this check, because it exempts hidden items, which include many released paths.

mod compare;
mod listing;
mod names;
mod render;
mod roots;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};
use launcher::{cargo, root, say, step};
use serde_json::Value;

use self::listing::Listing;
use crate::metadata::{PATTERNS, list, metadata, text};

/// The options that make rustdoc write JSON. Private items are included because private modules carry `cfg` attributes.
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format json --document-hidden-items \
                             --document-private-items --cap-lints allow";

/// Compare the public API of the libraries with that of the last release.
#[derive(clap::Args, Default)]
pub struct Args {
    /// Record the current API as the released API. Use this only for a release, and then empty xtask/api/amendments
    #[arg(long)]
    record: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let metadata = metadata(&["--no-deps"])?;
    let mut libraries: Vec<&Value> =
        list(&metadata["packages"]).filter(|it| is_library(it)).collect();
    let documents = document(&metadata, &libraries)?;
    roots::check(&documents, &PATTERNS)?;
    // `publish` is null unless the package is private. A private package has no API, except through re-exports.
    libraries.retain(|package| package["publish"].is_null());
    let is_public = |name: &str| libraries.iter().any(|it| crate_name(it) == name);
    let released = if args.record { Listing::default() } else { read_released()? };
    let mut current = listing::of(&documents, is_public, &released)?;
    current.add_features(&libraries);
    current.remove_implied_features(&libraries);
    if args.record {
        record(&current, &libraries)?;
        return Ok(ExitCode::SUCCESS);
    }
    let breaks = compare::breaks(&released, &current);
    for it in &breaks {
        say!("{it}")?;
    }
    if breaks.is_empty() {
        say!("the API keeps all {} facts of the last release", released.facts.len())?;
        return Ok(ExitCode::SUCCESS);
    }
    say!(
        "Programs written against the last release may no longer build. If a change is compatible, record it \
         in xtask/api/amendments."
    )?;
    Ok(ExitCode::FAILURE)
}

fn is_library(package: &Value) -> bool {
    list(&package["targets"]).any(|target| list(&target["kind"]).any(|kind| kind == "lib"))
}

fn crate_name(package: &Value) -> String {
    text(&package["name"]).replace('-', "_")
}

fn folder() -> PathBuf {
    root().join("xtask/api")
}

fn read(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| path.display().to_string())
}

/// Runs rustdoc, and returns its JSON for each library.
fn document(metadata: &Value, libraries: &[&Value]) -> anyhow::Result<Vec<Value>> {
    let mut doc = cargo(&["doc", "--quiet", "--lib", "--no-deps", "--all-features"]);
    doc.args(["--workspace"]);
    doc.env("RUSTDOC", folder().join("rustdoc")).env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    step("the API as JSON", &mut doc)?;
    let output = Path::new(text(&metadata["target_directory"])).join("doc");
    let parse = |library: &&Value| {
        let path = output.join(format!("{}.json", crate_name(library)));
        serde_json::from_str(&read(&path)?).with_context(|| path.display().to_string())
    };
    libraries.iter().map(parse).collect()
}

/// Reads every listing, so that a library which was removed is noticed too.
fn read_released() -> anyhow::Result<Listing> {
    let mut lines = String::new();
    for entry in fs::read_dir(folder()).with_context(|| folder().display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "txt") {
            lines += &read(&path)?;
        }
    }
    ensure!(!lines.is_empty(), "there is no listing in {}", folder().display());
    let mut released = Listing::parse(&lines);
    released.amend(&read(&folder().join("amendments"))?).context("xtask/api/amendments")?;
    Ok(released)
}

fn record(current: &Listing, libraries: &[&Value]) -> anyhow::Result<()> {
    for name in libraries.iter().map(|library| text(&library["name"])) {
        let path = folder().join(format!("{name}.txt"));
        fs::write(&path, current.lines_of(name)).with_context(|| path.display().to_string())?;
        say!("wrote {}", path.display())?;
    }
    Ok(())
}
