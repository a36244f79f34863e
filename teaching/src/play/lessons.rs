//! The playground's lessons. A lesson is a scenario file with a task and the finding that completes the task.
//!
//! A lesson opens without its steps. The steps are a sample solution, which a test verifies.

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

macro_rules! lessons {
    ($($name:literal: $title:literal,)*) => {
        &[$(Lesson {
            name: $name,
            title: $title,
            file: include_str!(concat!("lessons/", $name, ".toml")),
        }),*]
    };
}

/// All lessons, in the order in which they build on each other.
pub const LESSONS: &[Lesson] = lessons! {
    "two-leaders": "Split brain",
    "majority": "A leader needs a majority",
    "take-back": "The highest node reclaims leadership",
    "uncommitted": "Uncommitted entries",
    "too-far-behind": "Catching up from a snapshot",
    "slow-disk": "A leader with a stalled disk",
    "held-lock": "A lock survives a leader crash",
    "two-holders": "Two holders of one lock",
    "fencing": "Fencing tokens",
    "hints": "Hinted handoff",
    "fast-clock": "Last write wins with clock skew",
    "lost-write": "Losing an acknowledged write",
};
