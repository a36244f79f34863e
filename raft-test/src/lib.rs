//! Tests a `raft` state machine under simulated faults.
