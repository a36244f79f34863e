//! Tests of the linearizability checker, the checkers for weaker guarantees, and the parsers for recorded histories.

#![allow(clippy::print_stdout)]

mod brute;
mod generated;
mod handmade;
mod large;
mod manifest;
mod ordered;
mod readers;
mod refusals;
mod spellings;
mod support;
