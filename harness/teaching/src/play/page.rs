//! The playground page, a single HTML file that shares its drawing code with the report pages.

use maud::{PreEscaped, html};
use serde_json::{Value, json};

use failures::implementations;
use failures::report::page::data::embedded;
use failures::report::page::{DRAWING_SCRIPTS, page_that, theme_button};
use failures::scenario::case::Script;

use super::lessons::{Lesson, Narration, narrated};

/// The backend that handles the page's requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    /// The server that served the page.
    Server,
    /// The same code compiled to WebAssembly, loaded from files next to the page.
    Browser,
}

/// The worker script that accompanies a page for [`Engine::Browser`]. It loads the `wasm-bindgen` module named
/// `playground`.
pub const WORKER: &str = include_str!("page/worker.js");

const STYLE: &str = include_str!("page/play.css");
const BODY: &str = include_str!("page/body.html");

/// The page's scripts, in dependency order.
const SCRIPTS: &[&str] = &[
    "'use strict';(() => {\n",
    DRAWING_SCRIPTS[0],
    include_str!("page/js/run.js"),
    DRAWING_SCRIPTS[1],
    include_str!("page/js/rows.js"),
    DRAWING_SCRIPTS[2],
    include_str!("page/js/ask.js"),
    include_str!("page/js/time.js"),
    include_str!("page/js/moves.js"),
    include_str!("page/js/ring.js"),
    include_str!("page/js/nodes.js"),
    include_str!("page/js/judges.js"),
    include_str!("page/panels/dom.js"),
    include_str!("page/panels/timers.js"),
    include_str!("page/panels/logs.js"),
    include_str!("page/panels/locks.js"),
    include_str!("page/panels/quiet.js"),
    include_str!("page/panels/progress.js"),
    include_str!("page/panels/traffic.js"),
    include_str!("page/panels/tour.js"),
    include_str!("page/panels/lesson.js"),
    include_str!("page/js/files.js"),
    include_str!("page/js/input.js"),
    include_str!("page/js/main.js"),
    "})();\n",
];

/// Returns the HTML of the page for `engine`.
pub fn page(engine: Engine) -> String {
    let rights = match engine {
        Engine::Server => "; connect-src 'self'",
        Engine::Browser => " 'self' 'wasm-unsafe-eval'; connect-src 'self'; worker-src 'self'",
    };
    let body = html! {
        a.skip href="#nodes" { "Go to the nodes" }
        header.top {
            strong { "Playground" }
            select #lessons aria-label="Lesson" {}
            a href="../guide.html" target="_blank" { "Guide" }
            (theme_button())
        }
        (PreEscaped(BODY))
        script #menu type="application/json" { (PreEscaped(embedded(&menu(engine)))) }
    };
    page_that(rights, "Playground of coordination patterns", STYLE, &body, &SCRIPTS.concat())
}

/// Returns the implementations and lessons that the page offers.
fn menu(engine: Engine) -> Value {
    let implementations = implementations::all();
    let implementation = |it: &failures::implementation::Implementation| json!({ "name": it.name, "summary": it.summary });
    json!({
        "engine": match engine { Engine::Server => "server", Engine::Browser => "browser" },
        "implementations": implementations.iter().map(implementation).collect::<Vec<_>>(),
        "lessons": narrated().map(lesson).collect::<Vec<_>>(),
    })
}

fn lesson((lesson, narration): (&Lesson, Narration)) -> Value {
    let script = Script::from_toml(lesson.file).expect("a test reads every lesson");
    let Lesson { name, title, file } = lesson;
    let pattern = script.base.implementation;
    json!({ "name": name, "title": title, "file": file, "pattern": pattern, "narration": narration })
}
