//! Awaiting events, failures and shutdowns.
