//! `--site`: builds a static site with the book at its root and the playground under `playground/`.

use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context;
use launcher::{root, step};

use crate::play;
use crate::rebuild::again_with;

/// The output directory. It is not an argument, because mdBook deletes everything in it.
const SITE: &str = "target/site";

pub(super) fn build() -> anyhow::Result<ExitCode> {
    Command::new("mdbook")
        .arg("--version")
        .output()
        .context("--site needs mdBook 0.5: `cargo install --locked mdbook` installs it")?;
    play::check_target()?;
    if !cfg!(feature = "browser") {
        return again_with("browser");
    }
    let site = root().join(SITE);
    step("the book", Command::new("mdbook").arg("build").arg(root()).arg("--dest-dir").arg(&site))?;
    for page in ["index.html", "playground.html"].map(|name| site.join(name)) {
        link_to_playground(&page).with_context(|| page.display().to_string())?;
    }
    play::write(&site.join("playground"), &site)
}

/// Adds a link below the title of `page`. The Markdown source has no such link, because only the site has its target.
fn link_to_playground(page: &Path) -> anyhow::Result<()> {
    const LINK: &str = r#"<p><a href="playground/index.html">Open the playground</a></p>"#;
    let html = fs::read_to_string(page)?;
    let (before, after) = html.rsplit_once("</h1>").context("the page has no title")?;
    Ok(fs::write(page, format!("{before}</h1>{LINK}{after}"))?)
}
