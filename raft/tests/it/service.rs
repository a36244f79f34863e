//! Services with a durable machine on SQLite, on real servers and files.

mod exports;
mod machine;
mod nodes;
mod servers;
mod sqlite;
#[path = "../../../harness/testkit/src/wait.rs"]
#[allow(dead_code)]
mod wait;
mod watches;
