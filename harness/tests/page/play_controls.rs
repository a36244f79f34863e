//! Operates the playground as a student does: with the mouse, on controls that are found by their visible labels.

use std::thread;

use harness::play::{Engine, Server, page};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::browser::{Browser, Scheme};
use crate::play_tours::is_tour;

/// A script that lists the visible buttons.
const BUTTONS: &str =
    "[...document.querySelectorAll('button')].filter((it) => it.checkVisibility())";

/// An entry in the page's list of lessons.
#[derive(Deserialize)]
pub(crate) struct ListedLesson {
    pub(crate) name: String,
    pub(crate) title: String,
    pub(crate) file: String,
}

/// Returns the lessons that the page lists, including the tours.
pub(crate) fn listed_lessons() -> Vec<ListedLesson> {
    let page = page(Engine::Server);
    let (_, rest) = page.split_once(r#"type="application/json">"#).expect("the page has a menu");
    let (menu, _) = rest.split_once("</script>").expect("the menu ends");
    let menu: Value = serde_json::from_str(menu).expect("the menu is JSON");
    Vec::deserialize(&menu["lessons"]).expect("the menu lists lessons")
}

/// Starts a playground server and returns its URL.
pub(crate) fn serve() -> String {
    let server = Server::bind(0).expect("a port is free");
    let url = server.url();
    thread::spawn(|| server.run());
    url
}

/// Starts a playground server and opens its page. Returns `None` if no browser is installed.
pub(crate) fn start(name: &str, address: &str, scheme: Scheme) -> Option<Browser> {
    let mut browser = Browser::start(name)?;
    browser.visit(&format!("{}{address}", serve()), scheme);
    browser.wait_for("document.documentElement.dataset.ready === 'yes'");
    if !address.strip_prefix("#lesson=").is_some_and(is_tour) {
        browser.wait_for("parseFloat(document.getElementById('clock').textContent) > 700");
    }
    Some(browser)
}

impl Browser {
    /// Clicks the button or node with `label`, which must be on the screen without scrolling.
    #[track_caller]
    pub(crate) fn click(&mut self, label: &str) {
        let button = format!(
            "{BUTTONS}.find((it) => !it.disabled && (it.ariaLabel?.split(',')[0] ?? it.innerText) === {})",
            json!(label)
        );
        self.wait_for(&format!("{button} !== undefined"));
        let center = self.evaluate(&format!(
            "((button) => {{
                const box = button.getBoundingClientRect();
                const center = [box.x + box.width / 2, box.y + box.height / 2];
                return button.contains(document.elementFromPoint(...center)) && center;
            }})({button})"
        ));
        let center = center[0].as_f64().zip(center[1].as_f64());
        self.drag(&[center.unwrap_or_else(|| panic!("{label:?} is covered or off the screen"))]);
    }

    /// Clicks a control, and waits until the page displays the result and time has stopped.
    #[track_caller]
    pub(crate) fn act(&mut self, label: &str) {
        self.click(label);
        self.settle();
    }

    #[track_caller]
    pub(crate) fn settle(&mut self) {
        self.evaluate("delete document.documentElement.dataset.idle");
        self.wait_for("document.documentElement.dataset.idle === 'yes'");
    }

    /// Returns the text of each element that matches `selector`.
    pub(crate) fn texts(&mut self, selector: &str) -> Vec<String> {
        let script =
            format!("[...document.querySelectorAll('{selector}')].map((it) => it.innerText)");
        serde_json::from_value(self.evaluate(&script)).expect("a list of strings")
    }

    #[track_caller]
    pub(crate) fn assert_shows(&mut self, selector: &str, expected: &str) {
        let text = self.texts(selector).join("\n");
        assert!(text.contains(expected), "{selector} lacks {expected:?}: {text}");
    }

    #[track_caller]
    pub(crate) fn assert_unique_labels(&mut self) {
        let repeated = format!(
            "{BUTTONS}.map((it) => it.innerText).filter((it, i, all) => all.indexOf(it) < i)"
        );
        assert_eq!(self.evaluate(&repeated), json!([]), "buttons share a label");
    }
}
