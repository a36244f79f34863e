//! The playground's lessons. A lesson is a scenario file with a task and the finding that completes the task.
//!
//! A lesson opens without its steps. The steps are the solution, through which its narration leads the student.

use serde::{Deserialize, Serialize};

/// A lesson of the playground.
#[derive(Clone, Copy, Debug)]
pub struct Lesson {
    /// The name, which is the last part of links to the lesson.
    pub name: &'static str,
    /// The title.
    pub title: &'static str,
    /// The scenario file, including the solution.
    pub file: &'static str,
}

/// The text that leads a student through a lesson.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Narration {
    /// The question that the student answers before the run.
    question: String,
    choices: Vec<String>,
    /// The index of the correct choice.
    answer: usize,
    /// The explanation of the result.
    reason: String,
    /// A page of the guide and its section, such as `raft.html#limits`.
    guide: String,
    /// Whether only the solution's steps, at their exact times, complete the lesson.
    #[serde(default)]
    exact: bool,
    /// One stage for each time at which the solution has steps.
    #[serde(rename(deserialize = "stage"))]
    stages: Vec<Stage>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stage {
    /// The instruction, with the labels of the controls in brackets.
    act: String,
    /// A description of the events that follow.
    watch: String,
}

/// Returns each lesson with its narration.
pub(super) fn narrated() -> impl Iterator<Item = (&'static Lesson, Narration)> {
    let parse = |text: &&str| toml::from_str(text).expect("a test reads every narration");
    LESSONS.iter().zip(NARRATIONS.iter().map(parse))
}

macro_rules! lessons {
    ($($name:literal: $title:literal,)*) => {
        /// All lessons, in the order in which they build on each other.
        pub const LESSONS: &[Lesson] = &[$(Lesson {
            name: $name,
            title: $title,
            file: include_str!(concat!("lessons/", $name, ".toml")),
        }),*];
        const NARRATIONS: &[&str] = &[$(include_str!(concat!("narrations/", $name, ".toml"))),*];
    };
}

lessons! {
    "two-leaders": "Split brain",
    "majority": "A leader needs a majority",
    "take-back": "The old leader returns",
    "uncommitted": "Uncommitted entries",
    "figure-8": "Figure 8 of the Raft paper",
    "too-far-behind": "A follower falls behind",
    "slow-disk": "A leader with a stalled disk",
    "held-lock": "Locks and a leader crash",
    "two-holders": "A paused lock holder",
    "fencing": "Fencing tokens",
    "hints": "Hinted handoff",
    "fast-clock": "Last write wins with clock skew",
    "lost-write": "Losing an acknowledged write",
}
