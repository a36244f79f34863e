//! Renders the manual of a checkout, so that the links of lessons work with the local server.

use std::fs;
use std::path::Path;

use maud::{PreEscaped, html};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use failures::report::page::{page_that, theme_button};

/// The directory of the manual in the checkout that this crate was built from.
const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");
const STYLE: &str = include_str!("page/book.css");
pub(super) const HTML: &str = "text/html; charset=utf-8";

/// Returns the media type and the content of the page or picture at the URL path `path`, if the manual has it.
pub(super) fn file(path: &str) -> Option<(&'static str, Vec<u8>)> {
    let (stem, extension) = path.strip_prefix('/')?.rsplit_once('.')?;
    // Only plain names are allowed, so that no path leads out of the directory.
    let is_plain = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if !stem.split('/').all(is_plain) {
        return None;
    }
    let read = |extension| fs::read(Path::new(DOCS).join(stem).with_extension(extension)).ok();
    match extension {
        // The pages link to each other by their Markdown names.
        "html" | "md" => Some((HTML, render(&String::from_utf8_lossy(&read("md")?)).into_bytes())),
        "svg" => Some(("image/svg+xml", read("svg")?)),
        "png" => Some(("image/png", read("png")?)),
        _ => None,
    }
}

fn render(markdown: &str) -> String {
    let mut events: Vec<_> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    for index in 0..events.len() {
        if let [Event::Start(Tag::Heading { id, .. }), rest @ ..] = &mut events[index..] {
            *id = Some(anchor(&heading_text(rest)).into());
        }
    }
    let title = heading_text(&events);
    let mut content = String::new();
    pulldown_cmark::html::push_html(&mut content, events.into_iter());
    let body = html! {
        header.top {
            nav { a href="/" { "Playground" } " · " a href="/guide.html" { "Guide" } }
            (theme_button())
        }
        main { (PreEscaped(content)) }
    };
    // The pages of reports embed their pictures, whereas the manual loads them from the server.
    page_that("", &title, STYLE, &body, "").replacen("img-src", "img-src 'self'", 1)
}

/// Returns the text of `events` up to the end of the first heading.
fn heading_text(events: &[Event<'_>]) -> String {
    let inside = events.iter().take_while(|it| !matches!(it, Event::End(TagEnd::Heading(_))));
    let texts = inside.filter_map(|event| match event {
        Event::Text(text) | Event::Code(text) => Some(&**text),
        _ => None,
    });
    texts.collect()
}

/// Returns the URL fragment that mdBook assigns to a heading.
fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|char| char.is_alphanumeric() || "-_".contains(char));
    anchor
}
