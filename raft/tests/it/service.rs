//! Services with a durable machine on SQLite, on real servers and files.

mod exports;
mod machine;
mod nodes;
mod servers;
mod sqlite;
mod watches;
