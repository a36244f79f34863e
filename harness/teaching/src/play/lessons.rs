//! The playground's lessons. A lesson is a scenario file with a task and the finding that completes the task.
//!
//! A lesson opens without its steps. The steps are the solution, through which its narration leads the student.
//!
//! The first lesson of each pattern is a *tour* of normal operation. A tour has no goal. It opens with its steps, and
//! pauses at each scene of its narration.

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
    /// The question that the student answers before the run, or after a tour.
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
    #[serde(default, rename(deserialize = "stage"))]
    stages: Vec<Stage>,
    /// The scenes in order of time. A tour has scenes instead of stages.
    #[serde(default, rename(deserialize = "scene"))]
    scenes: Vec<Scene>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Scene {
    /// The time at which the run pauses, in milliseconds since boot. It must be less than the scenario's span.
    ms: u32,
    /// A description of the picture, with new terms between asterisks and the picture's labels in curly quotes.
    text: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stage {
    /// The instruction, with the labels of the controls in brackets.
    act: String,
    /// A description of the events that follow.
    watch: String,
}

/// Returns each lesson with its narration, including the tours.
pub(super) fn narrated() -> impl Iterator<Item = (&'static Lesson, Narration)> {
    let parse = |text| toml::from_str(text).expect("a test reads every narration");
    COURSE.iter().map(move |(lesson, text)| (lesson, parse(text)))
}

macro_rules! lesson_and_narration {
    ($name:literal, $title:literal) => {{
        let file = include_str!(concat!("lessons/", $name, ".toml"));
        let narration = include_str!(concat!("narrations/", $name, ".toml"));
        (Lesson { name: $name, title: $title, file }, narration)
    }};
}

macro_rules! lessons {
    ($($tour:literal: $tour_title:literal { $($name:literal: $title:literal,)* })*) => {
        /// All lessons that have a goal, in the order in which they build on each other.
        pub const LESSONS: &[Lesson] = &[$($(lesson_and_narration!($name, $title).0,)*)*];
        /// The tour of each pattern, followed by the pattern's other lessons.
        const COURSE: &[(Lesson, &str)] = &[$(
            lesson_and_narration!($tour, $tour_title),
            $(lesson_and_narration!($name, $title),)*
        )*];
    };
}

lessons! {
    "bully-basics": "How nodes elect a leader" {
        "two-leaders": "Split brain",
        "majority": "A leader needs a majority",
        "take-back": "The old leader returns",
    }
    "raft-basics": "How Raft stores a write" {
        "uncommitted": "Uncommitted entries",
        "figure-8": "Figure 8 of the Raft paper",
        "too-far-behind": "A follower falls behind",
        "slow-disk": "A leader with a stalled disk",
    }
    "dlock-basics": "How clients share a lock" {
        "held-lock": "Locks and a leader crash",
        "two-holders": "A paused lock holder",
        "fencing": "Fencing tokens",
    }
    "quorum-basics": "How quorums work" {
        "hints": "Hinted handoff",
        "fast-clock": "Last write wins with clock skew",
        "lost-write": "Losing an acknowledged write",
    }
}
