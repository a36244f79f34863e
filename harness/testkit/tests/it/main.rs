//! Tests of the fixtures themselves.

mod ports;
mod processes;
