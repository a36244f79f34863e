//! The methods of a server that return futures and streams.
