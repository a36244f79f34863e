//! Futures and streams of the runtimes.
