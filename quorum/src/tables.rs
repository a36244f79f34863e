//! On-disk storage. See [`Config::with_tables`](crate::Config::with_tables).

#[cfg(feature = "tables")]
pub use crate::storage::fjall::{capture_table_errors, tables_in};
pub use crate::storage::table::{Table, Tables};
