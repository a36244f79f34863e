//! Tests of the HTML pages that explain a run: their content, and their use with a mouse and a keyboard.
//!
//! The browser tests drive Debian's Chromium through the DevTools protocol. Without Chromium they print a notice and
//! pass, unless `CI_REQUIRE_ENGINES` is set.

mod browser;
#[path = "../common/mod.rs"]
mod common;
mod exports;
mod fixtures;
#[cfg(feature = "mutants")]
mod mutants;
mod play;
mod play_controls;
mod play_lessons;
mod play_server;
mod play_tours;
mod play_ui;
mod report_ui;
mod text;
