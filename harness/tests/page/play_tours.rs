//! Browser tests of the tours, which are the lessons on normal operation.

use std::collections::BTreeSet;

use harness::run::run_script;
use harness::scenario::case::Script;

use crate::browser::{Browser, Scheme};
use crate::common::named;
use crate::play_controls::{listed_lessons, start};

/// A phrase of a scene's text, all messages in flight, and the parts of [`PICTURE`] that make the text true.
type Scene = (&'static str, &'static str, &'static [&'static str]);

const BULLY: &[Scene] = &[
    (
        "just started",
        "canvass n3→n1, canvass n3→n2, election n1→n2, election n1→n3, election n2→n3",
        &["n1 candidate epoch 0"],
    ),
    (
        "each node is a candidate",
        "canvass n3→n1, canvass n3→n2, election n1→n2, election n1→n3, election n2→n3",
        &["n1 candidate", "n2 candidate", "n3 candidate"],
    ),
    (
        "every higher node",
        "canvass n3→n1, canvass n3→n2, election n1→n2, election n1→n3, election n2→n3",
        &[],
    ),
    (
        "sends “canvass”",
        "canvass n3→n1, canvass n3→n2, election n1→n2, election n1→n3, election n2→n3",
        &[],
    ),
    (
        "higher node replies",
        "answer n2→n1, answer n3→n1, answer n3→n2, canvassed n1→n3, canvassed n2→n3",
        &[],
    ),
    ("n3 starts “epoch 1”", "ballot n3→n1, ballot n3→n2", &["n3 candidate epoch 1"]),
    ("vote for n3", "grant n1→n3, grant n2→n3", &["n1 no leader epoch 1", "n2 no leader epoch 1"]),
    ("n3 has won", "coordinator n3→n1, coordinator n3→n2", &["★ n3 leader"]),
    ("followers", "ack n1→n3, ack n2→n3", &["n1 follows n3", "n2 follows n3"]),
    ("election timer", "", &["n1 follows n3 epoch 1 election", "n2 follows n3 epoch 1 election"]),
    ("heartbeat", "heartbeat n3→n1, heartbeat n3→n2", &[]),
    ("lease", "ack n1→n3, ack n2→n3", &["n3 leader epoch 1 lease 187 ms"]),
    ("renews the lease", "", &["n3 leader epoch 1 lease 233 ms"]),
    ("n3 has confirmed", "", &["client 0 at n3: lead → e1"]),
];

const RAFT: &[Scene] = &[
    ("“no leader”", "", &["n1 no leader", "n2 no leader", "n3 no leader"]),
    (
        "n1 will run out first",
        "",
        &["n1 no leader term 0 · commit 0 election 14 ms", "election 108 ms", "election 66 ms"],
    ),
    ("n1 is a candidate", "pre vote n1→n2, pre vote n1→n3", &["n1 candidate term 0"]),
    ("both agree", "pre voted n2→n1, pre voted n3→n1", &["n2 no leader", "n3 no leader"]),
    ("n1 starts “term 1”", "request vote n1→n2, request vote n1→n3", &["n1 candidate term 1"]),
    ("move to term 1", "vote n2→n1, vote n3→n1", &["n2 no leader term 1", "n3 no leader term 1"]),
    ("n1 has won", "append n1→n2, append n1→n3", &["★ n1 leader term 1"]),
    ("Only n1 has it", "append n1→n2, append n1→n3", &["logs [○] [] []"]),
    (
        "Each has saved the entry",
        "appended n2→n1, appended n3→n1",
        &["n2 follows n1", "n3 follows n1", "logs [○] [○] [○]"],
    ),
    ("its entry is filled", "", &["logs [●] [○] [○]"]),
    ("sends n1 a write", "", &["client 0 waits for n1"]),
    ("second entry", "append n1→n2, append n1→n3", &["logs [●○] [○] [○]", "client 0 waits for n1"]),
    (
        "Both followers have saved",
        "appended n2→n1, appended n3→n1",
        &["logs [●○] [●○] [●○]", "client 0 waits for n1"],
    ),
    ("n1 has committed it", "", &["logs [●●] [●○] [●○]"]),
    ("heartbeat", "heartbeat n1→n2, heartbeat n1→n3", &["logs [●●] [●○] [●○]"]),
    ("All three logs", "appended n2→n1, appended n3→n1", &["logs [●●] [●●] [●●]"]),
];

const DLOCK: &[Scene] = &[
    ("is “free”", "", &["| | Lock 0 free"]),
    ("chosen n1", "", &["★ n1 leader", "n2 follows n1", "n3 follows n1"]),
    ("asks the leader", "", &["client 0 waits for n1: take L0", "Lock 0 free"]),
    ("copies the request", "append n1→n2, append n1→n3", &["client 0 waits"]),
    ("Both have saved", "appended n2→n1, appended n3→n1", &["client 0 waits"]),
    ("Client 0 now holds", "", &["Lock 0 client 0, token 1", "n1 leader term 1 c0 #1"]),
    ("lease", "", &["client 0, token 1 lease 517 ms"]),
    ("written to the resource", "", &["written by client 0"]),
    ("Client 1 asks", "append n1→n2, append n1→n3", &["client 1 waits for n1: take L0"]),
    (
        "in the queue",
        "",
        &["n1 leader term 1 · waiting 1", "client 1 waits", "Lock 0 client 0, token 1"],
    ),
    ("releases the lock", "append n1→n2, append n1→n3", &["client 0 waits for n1: free L0"]),
    (
        "passed to client 1",
        "",
        &[
            "Lock 0 client 1, token 2",
            "n1 leader term 1 c1 #2",
            "n2 follows n1 term 1 · waiting 1 c0 #1",
        ],
    ),
    ("Client 1 has written", "", &["written by client 1"]),
];

const QUORUM: &[Scene] = &[
    ("all three are empty", "", &["n1 replica | n2 replica | n3 replica |"]),
    ("sends n1 a write", "", &["client 0 waits for n1"]),
    ("n1 asks", "query n1→n2, query n1→n3", &[]),
    ("No replica has k0 yet", "tag n2→n1, tag n3→n1", &["n1 replica | n2 replica | n3 replica |"]),
    ("n1 now has", "store n1→n2, store n1→n3", &["n1 replica k0=1 v1 | n2 replica | n3 replica |"]),
    (
        "n2 has saved",
        "store n1→n3, stored n2→n1",
        &["n2 replica k0=1 v1 | n3 replica |", "client 0 waits"],
    ),
    (
        "n3 is still empty",
        "store n1→n3",
        &["n1 replica k0=1 v1 | n2 replica k0=1 v1 | n3 replica |"],
    ),
    ("n3 has caught up", "stored n3→n1", &["n3 replica k0=1 v1"]),
    ("asks n3", "read n3→n1, read n3→n2", &["client 0 waits for n3: k0"]),
    ("Both reply", "held n1→n3, held n2→n3", &["client 0 waits for n3"]),
    ("does not wait for n1", "held n1→n3", &["client 0 at n3: read k0 → 1"]),
];

/// A script that lists the labelled messages.
const FLIGHTS: &str = "[...document.querySelectorAll('#flights li')]
    .filter((it) => it.checkVisibility()).map((it) => it.ariaLabel).sort().join(', ')";

/// A script that describes the nodes, calls, locks and logs. A committed entry is ●, and any other entry is ○.
const PICTURE: &str = r"(() => {
    const visible = (selector) => [...document.querySelectorAll(selector)].filter((it) => it.checkVisibility());
    const mark = (cell) => ({ committed: '●', uncommitted: '○' })[cell.className];
    const logs = visible('#logs tr + tr').map((row) => `[${[...row.cells].map(mark).join('')}]`);
    const texts = visible('.node, #flights li, #calls, .lock').map((it) => it.innerText);
    return `${texts.join(' | ')} | logs ${logs.join(' ')}`.replace(/\s+/g, ' ');
})()";

/// A script that checks that the text, the cluster and the first panel are on the screen.
const FITS: &str = "document.documentElement.scrollWidth <= innerWidth
    && ['#brief', '#calls', 'aside .card:not([hidden])'].every((selector) => {
        const box = document.querySelector(selector).getBoundingClientRect();
        return box.top >= 0 && box.bottom <= innerHeight;
    })";

fn scenes(lesson: &str) -> &'static [Scene] {
    match lesson {
        "bully-basics" => BULLY,
        "raft-basics" => RAFT,
        "dlock-basics" => DLOCK,
        "quorum-basics" => QUORUM,
        _ => &[],
    }
}

pub(crate) fn is_tour(lesson: &str) -> bool {
    !scenes(lesson).is_empty()
}

/// Waits for a scene, checks that the picture shows what its text says, and returns the text.
fn check_scene(browser: &mut Browser, (phrase, flights, facts): Scene) -> String {
    browser.wait_for("document.getElementById('lesson').dataset.step === 'Watch'");
    browser.settle();
    let text = browser.texts(".scene").concat();
    assert!(text.contains(phrase), "{text:?} lacks {phrase:?}");
    assert_eq!(browser.text(FLIGHTS), flights, "{text}");
    let picture = browser.text(PICTURE);
    let quoted = text.split(['“', '”']).skip(1).step_by(2);
    for fact in quoted.chain(facts.iter().copied()) {
        assert!(picture.contains(fact), "{text:?} needs {fact:?}, but the page shows {picture:?}");
    }
    assert_eq!(browser.evaluate(FITS), true, "{text:?} does not fit");
    text
}

/// Checks each scene of the open tour, and answers its question.
pub(crate) fn take_tour(browser: &mut Browser, lesson: &str) {
    let mut earlier = String::new();
    for &scene in scenes(lesson) {
        let text = check_scene(browser, scene);
        for term in browser.texts(".scene dfn") {
            let is_used = earlier.contains(&format!(" {term}"));
            assert!(!is_used, "{lesson} uses {term:?} before defining it");
        }
        earlier = format!("{earlier} {}", text.to_lowercase());
        browser.click("Continue");
    }
    browser.settle();
    browser.assert_shows("#lesson-steps [aria-current]", "Predict");
    let choices = browser.texts("#lesson button");
    browser.act(&choices[0]);
}

#[test]
fn first_lesson_of_each_pattern_is_a_tour_without_violations() {
    let mut patterns = BTreeSet::new();
    for lesson in listed_lessons() {
        let script = Script::from_toml(&lesson.file).expect("the scenario is valid");
        let implementation = named(script.base.implementation.as_deref().expect("it is named"));
        let is_first = patterns.insert(implementation.name.split('-').next());
        assert_eq!(is_tour(&lesson.name), is_first, "{} is out of order", lesson.name);
        if is_first {
            let report = run_script(&implementation, &script, false).expect("it can be run");
            assert!(report.violations.is_empty(), "{}: {:?}", lesson.name, report.violations);
        }
    }
}

#[test]
fn animated_lesson_stops_at_each_scene_and_withdraws_its_text_from_other_pictures() {
    let Some(mut browser) = start("play-tour", "#lesson=raft-basics", Scheme::Light) else {
        return;
    };
    browser.resize(1_280, 720);
    browser.allow_motion();
    check_scene(&mut browser, RAFT[0]);
    for (control, scene) in [("Continue", 1), ("Play", 2), ("Back", 1)] {
        browser.click(control);
        check_scene(&mut browser, RAFT[scene]);
    }
    browser.act("Next event");
    assert_eq!(browser.texts(".scene"), ["…"]);

    browser.press("c", false);
    browser.settle();
    browser.assert_shows("#lesson", "differs from the lesson");
    browser.click("Restart the lesson");
    browser.wait_for("document.querySelector('.scene') !== null");
    check_scene(&mut browser, RAFT[0]);
    assert_eq!(browser.errors, [""; 0]);
}
