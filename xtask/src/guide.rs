//! `cargo xtask guide`: regenerates the generated parts of the guide.
//!
//! ```text
//!  docs/**/*.md ── <!-- guide: NAME --> ─▶ part ── simulated runs ─▶ a table, or a diagram beside the page
//! ```

mod chart;
mod convert;
mod costs;
mod diagram;
mod failover;
mod fencing;
mod guarantees;
mod pages;
mod partition;
mod pictures;
pub(crate) mod run;
mod site;
mod svg;

use std::process::ExitCode;

use anyhow::bail;
use clap::builder::PossibleValuesParser;
use cluster::command::{print, say};
use launcher::root;

use crate::input;
use crate::quorum;
use pages::Update;
use pictures::Picture;

/// Regenerate the guide's tables and diagrams from the code and from simulated runs.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Write nothing, and fail if a page is out of date
    #[arg(long, conflicts_with = "run")]
    check: bool,
    /// Write nothing, and print the run behind this diagram, one step per line
    #[arg(long, value_name = "DIAGRAM", value_parser = PossibleValuesParser::new(pictures::ALL.iter().map(|it| it.name)))]
    run: Option<String>,
    /// Instead of regenerating the guide, build the book and the playground as a static site in target/site
    #[arg(long, conflicts_with_all = ["check", "run"])]
    site: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    if args.site {
        return site::build();
    }
    if let Some(picture) = args.run.as_deref().and_then(Picture::named) {
        print(format!("{}\n\n{}", picture.title, picture.diagram()?.steps()))?;
        return Ok(ExitCode::SUCCESS);
    }
    let changed = pages::outdated(&root().join("docs"), &part)?;
    for Update { path, .. } in &changed {
        let path = path.strip_prefix(root()).unwrap_or(path).display();
        say!("{path}: {}", if args.check { "is out of date" } else { "written" })?;
    }
    if args.check && !changed.is_empty() {
        say!("Run `cargo xtask guide` to regenerate them")?;
        return Ok(ExitCode::FAILURE);
    }
    if !args.check {
        changed.iter().try_for_each(Update::write)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The generated content between a pair of markers in a page.
enum Part {
    /// Markdown text.
    Text(String),
    /// Markdown text, and an SVG diagram that is stored next to the page under `name`.
    Diagram { text: String, name: &'static str, svg: String },
}

/// Generates the part called `name`.
fn part(name: &str) -> anyhow::Result<Part> {
    if let Some(picture) = name.strip_prefix("run ").and_then(Picture::named) {
        let Picture { name, title, .. } = *picture;
        let svg = picture.diagram()?.to_svg(title);
        let text = format!(
            "![{title}](diagrams/{name}.svg)\n\n*{title}.* Step by step: `cargo xtask guide --run {name}`\n"
        );
        return Ok(Part::Diagram { text, name, svg });
    }
    if let Some(path) = name.strip_prefix("code ") {
        let code = input::read_text(&root().join(path), 1)?;
        return Ok(Part::Text(format!("```rust\n{code}```\n")));
    }
    if name == "timeouts" {
        let chart = failover::chart()?;
        let text = format!("![{}](diagrams/timeouts.svg)\n\n*{0}.*\n", chart.title);
        return Ok(Part::Diagram { text, name: "timeouts", svg: chart.to_svg() });
    }
    Ok(Part::Text(match name {
        "costs" => costs::table(None)?,
        "failovers" => failover::table()?,
        "guarantees" => guarantees::table()?,
        "partition" => partition::table()?,
        "quorums" => quorum::table()?,
        _ => match name.strip_prefix("costs ") {
            Some(pattern) if costs::knows(pattern) => costs::table(Some(pattern))?,
            _ => bail!(
                "unknown section `{name}`; expected code PATH, costs, costs PATTERN, failovers, guarantees, \
                 partition, quorums, run DIAGRAM or timeouts"
            ),
        },
    }))
}
