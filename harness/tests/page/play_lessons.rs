//! Browser tests that follow the text of the lessons.

use crate::browser::{Browser, Scheme};
use crate::play_controls::{listed_lessons, start};
use crate::play_tours::{is_tour, take_tour};

/// A script that checks that the task, the cluster and the main controls are all on the screen.
const FITS: &str = "document.documentElement.scrollWidth <= innerWidth
    && ['brief', 'ring-box', 'transport', 'moves'].every((id) => {
        const box = document.getElementById(id).getBoundingClientRect();
        return box.height > 0 && box.top >= 0 && box.bottom <= innerHeight;
    })";

/// A script that checks that every node is tall enough for its text.
const NODES_FIT: &str =
    "[...document.querySelectorAll('.node')].every((it) => it.scrollHeight <= it.clientHeight)";

/// A script that returns the visible text between the heading that the lesson links to and the next heading.
const LINKED_TEXT: &str = r"(async ({ href, hash }) => {
    const page = await (await fetch(href)).text();
    const section = page.split(/<h\d id=./).find((it) => it.match(/^[\w-]*/)[0] === hash.slice(1));
    return (section ?? '').replace(/<details>.*?<.details>|<.*?>/gs, '').replace(/\s+/g, ' ');
})(document.querySelector('#lesson a'))";

/// Checks that the lesson's link leads to the section of the guide that explains its result.
fn check_link(browser: &mut Browser, lesson: &str) {
    let explanation = match lesson {
        "bully-basics" => "a leader needs the votes of a majority",
        "two-leaders" => "two nodes act as leader",
        "majority" => "steps down before",
        "take-back" => "challenges its successor",
        "raft-basics" => "stored it on the disks of a majority",
        "uncommitted" => "discards the entries",
        "figure-8" => "figure 8",
        "too-far-behind" => "sends a snapshot",
        "slow-disk" => "steps down if its disk",
        "dlock-basics" => "Because a holder may crash",
        "held-lock" => "Locks stay held",
        "two-holders" => "without noticing the expiry",
        "fencing" => "Only the resource can reject",
        "quorum-basics" => "every read reaches at least one replica",
        "hints" => "as a hint",
        "fast-clock" => "clock of its coordinator was ahead",
        "lost-write" => "loss of one disk",
        _ => panic!("add a phrase from the guide's explanation of {lesson}"),
    };
    let section = browser.text(LINKED_TEXT);
    assert!(section.contains(explanation), "the link of {lesson} leads to {section:?}");
}

fn current_step(browser: &mut Browser) -> String {
    browser.texts("#lesson-steps [aria-current]").concat()
}

/// Waits for the question of a lesson, answers it, and selects the highest speed.
fn predict(browser: &mut Browser) {
    browser.wait_for("document.getElementById('lesson').dataset.step === 'Predict'");
    browser.settle();
    assert_eq!(browser.evaluate(FITS), true, "the question does not fit");
    let choices = browser.texts("#lesson button");
    browser.act(&choices[0]);
    select_top_speed(browser);
}

fn select_top_speed(browser: &mut Browser) {
    for _ in 0..6 {
        browser.press("+", false);
    }
}

/// Presses the controls that the current instruction names.
fn follow_instruction(browser: &mut Browser) {
    let instruction = browser.texts("#lesson");
    assert_eq!(browser.evaluate(FITS), true, "{instruction:?} does not fit");
    for label in browser.texts("#lesson kbd") {
        browser.act(&label);
    }
    browser.assert_unique_labels();
    assert_ne!(browser.texts("#lesson"), instruction, "the lesson is stuck");
}

/// Returns the title of each entry in the displayed log of `node`.
fn entries(browser: &mut Browser, node: usize) -> String {
    let cells = format!("document.getElementById('logs').rows[{node}].cells");
    browser.text(&format!("[...{cells}].map((cell) => cell.title).join(';')"))
}

/// Returns the number of nodes whose displayed log has an entry with this description.
fn copies(browser: &mut Browser, entry: &str) -> usize {
    (1..=5).filter(|&node| entries(browser, node).contains(entry)).count()
}

/// Checks that the page shows the events that the lesson describes after `stages` instructions.
fn check_picture(browser: &mut Browser, lesson: &str, stages: usize) {
    match (lesson, stages) {
        ("two-leaders", 1) => browser.assert_shows("#alarm", "Violated: no split brain"),
        ("majority", 1) => {
            browser.assert_shows(".node[data-role=leader] .timer", "lease");
            browser.assert_shows(".node[data-role=follows] .timer", "election");
        }
        ("uncommitted", 1) => {
            assert_eq!(browser.texts(".node[data-role=leader]").len(), 2);
            browser.assert_shows(".finding.permitted", "This is safe");
            browser.assert_shows("#verdict", "Every guarantee holds");
        }
        ("figure-8", 4) => assert_eq!(copies(browser, "entry 5, term 1, uncommitted"), 3),
        ("figure-8", 6) => assert_eq!(copies(browser, "entry 5, term 2, committed"), 5),
        ("too-far-behind", 1) => browser.assert_shows("#logs", "S"),
        ("held-lock", 1) => browser.assert_shows("#locks", "held by c0 #12"),
        ("two-holders", 1) => {
            browser.assert_shows(".finding.permitted", "a stale lock holder");
            browser.assert_shows("#locks", "lease expired");
        }
        ("fencing", 1) => browser.assert_shows(".resource", "rejected token"),
        ("hints", 1) => assert_eq!(browser.evaluate(NODES_FIT), true, "a node's text is clipped"),
        ("hints", 2) => assert!(!browser.texts(".node").concat().contains("hints")),
        ("fast-clock", 1) => browser.assert_shows(".sides", "client 0 at n1"),
        _ => {}
    }
}

fn solve(browser: &mut Browser, lesson: &str) {
    predict(browser);
    let mut stages = 0;
    while current_step(browser) == "Do" {
        follow_instruction(browser);
        stages += 1;
        check_picture(browser, lesson, stages);
    }
    assert!(stages > 0, "{lesson} is solved without an action");
}

#[test]
fn every_lesson_is_solved_on_a_phone_by_following_its_text() {
    let lessons = listed_lessons();
    let first = format!("#lesson={}", lessons[0].name);
    let Some(mut browser) = start("play-lessons", &first, Scheme::Light) else { return };
    browser.resize(390, 740);
    for lesson in &lessons {
        if is_tour(&lesson.name) {
            take_tour(&mut browser, &lesson.name);
        } else {
            solve(&mut browser, &lesson.name);
        }
        browser.assert_shows("#task", &lesson.title);
        browser.assert_shows("#lesson", "You predicted");
        check_link(&mut browser, &lesson.name);
        browser.click("Next");
    }
    browser.wait_for("document.getElementById('lesson').hidden");
    let menu = browser.text("document.getElementById('lessons').textContent");
    assert_eq!(menu.matches('✓').count(), lessons.len());
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn wrong_action_can_be_undone_and_start_again_stays_in_the_lesson() {
    let Some(mut browser) = start("play-again", "#lesson=slow-disk", Scheme::Dark) else { return };
    browser.resize(1_400, 900);
    predict(&mut browser);
    browser.act("Slow disk");
    browser.assert_shows("#lesson", "differs from the lesson");
    browser.act("Undo");
    follow_instruction(&mut browser);
    assert_eq!(current_step(&mut browser), "Explain");

    browser.click("Start again");
    predict(&mut browser);
    browser.assert_shows("#task", "stalled disk");
    browser.assert_shows("#steps", "No actions yet");
    browser.click("Show solution");
    browser.wait_for("document.getElementById('steps').innerText.includes('stalled')");
    select_top_speed(&mut browser);
    browser.wait_for("document.getElementById('lesson').dataset.step === 'Explain'");
    assert_eq!(browser.errors, [""; 0]);
}
