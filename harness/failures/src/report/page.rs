//! Offline HTML reports of all runs and of each failure.
//!
//! Every page is a single file that embeds its styles, scripts and data, and makes no network requests. The index shows
//! the matrix of verdicts. Each finding has a page with an interactive space-time diagram.
//!
//! ```text
//!  Recording ─▶ data.rs ─▶ columns of numbers, as JSON ─┐
//!               failure.rs ─▶ what reads without script ─┼─▶ failure() ─▶ one file
//!               page/*.css, page/js/*.js ────────────────┘
//!  Cell, Extras ─▶ index.rs ──────────────────────────────▶ index() ──▶ one file
//! ```

pub mod data;
mod failure;
mod index;

use std::path::Path;
use std::{fs, io};

use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::checkers::guarantee::Guarantee;
use crate::implementation::World;
use crate::report::recording::Recording;
use crate::suite::Cell;

pub use failure::explained;
pub use failure::failure;
pub(super) use index::Drills;
pub use index::{Extras, Killed, Sometimes, index};

/// The scripts that decode and draw a run. A page inserts its own definition of the run after the first part, and its
/// own layout of the rows after the second part.
pub const DRAWING_SCRIPTS: [&str; 3] = [
    concat!(include_str!("page/js/columns.js"), include_str!("page/js/words.js")),
    concat!(include_str!("page/js/parts.js"), include_str!("page/js/view.js")),
    concat!(
        include_str!("page/js/paint.js"),
        include_str!("page/js/lanes.js"),
        include_str!("page/js/clients.js"),
        include_str!("page/js/marks.js"),
    ),
];

/// Writes `index.html` and a page for each of `recordings` to `dir`, which is created if necessary.
///
/// # Errors
/// Returns an error if a file cannot be written. Files that were already written remain.
pub fn write(
    dir: &Path,
    cells: &[Cell],
    extras: &Extras<'_>,
    recordings: &[Recording],
) -> io::Result<()> {
    write_with(dir, cells, extras, recordings, &Drills::default())
}

pub(super) fn write_with(
    dir: &Path,
    cells: &[Cell],
    extras: &Extras<'_>,
    recordings: &[Recording],
    drills: &Drills,
) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mut pages = Vec::with_capacity(recordings.len());
    for recording in recordings {
        let name = name_of(recording);
        fs::write(dir.join(&name), failure(recording))?;
        pages.push(name);
    }
    let extras = Extras { pages: &pages, ..extras.clone() };
    fs::write(dir.join("index.html"), index::index_with(cells, &extras, drills))
}

/// Returns the file name of the page for the first finding of `recording`.
pub fn name_of(recording: &Recording) -> String {
    let guarantee = recording.findings.first().map(|finding| finding.guarantee);
    let Recording { implementation, scenario, world, seed, .. } = recording;
    file_name(implementation, scenario, *world, *seed, guarantee)
}

/// Returns the file name of a page. The name depends only on the run and the guarantee, and contains only letters,
/// digits, dots and hyphens.
pub fn file_name(
    implementation: &str,
    scenario: &str,
    world: World,
    seed: u64,
    guarantee: Option<Guarantee>,
) -> String {
    let guarantee = guarantee.map_or("run", Guarantee::name);
    let parts = [implementation, scenario, world.name(), &format!("seed-{seed}"), guarantee];
    format!("{}.html", parts.map(slug).join("."))
}

/// Reduces `part` to lowercase letters, digits and hyphens.
fn slug(part: &str) -> String {
    let words = part.split(|char: char| !char.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut name = words.join("-").to_ascii_lowercase();
    name.truncate(80);
    let trimmed = name.trim_end_matches('-');
    if trimmed.is_empty() { "x".to_owned() } else { trimmed.to_owned() }
}

/// Returns a complete HTML page that may not load any resources.
fn page(title: &str, style: &str, body: &Markup, script: &str) -> String {
    page_that("", title, style, body, script)
}

/// Returns a complete HTML page. `rights` is appended to its content security policy.
pub fn page_that(rights: &str, title: &str, style: &str, body: &Markup, script: &str) -> String {
    let policy = format!(
        "default-src 'none'; style-src 'unsafe-inline'; img-src data:; script-src 'unsafe-inline'{rights}"
    );
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta http-equiv="Content-Security-Policy" content=(policy);
                // An inline icon stops the browser from requesting a favicon.
                link rel="icon" href="data:,";
                title { (title) }
                style { (PreEscaped(BASE)) (PreEscaped(style)) }
                script { (PreEscaped(THEME)) }
            }
            body {
                (body)
                script { (PreEscaped(script)) }
            }
        }
    }
    .into_string()
}

/// The styles that all pages share.
const BASE: &str = include_str!("page/base.css");
/// The script that selects the light or dark theme. It runs before the first paint to avoid a flash.
const THEME: &str = include_str!("page/js/theme.js");

/// Returns the button that switches between the light and dark themes.
pub fn theme_button() -> Markup {
    html! {
        button.quiet #theme type="button" title="Change between light and dark" {
            span aria-hidden="true" { "◐" } span.word { " Dark" }
        }
    }
}
