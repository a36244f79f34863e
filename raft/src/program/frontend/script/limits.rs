//! The size limits of a Lua state.

/// The maximum number of bytes that Lua may allocate for a script.
pub(super) const MEMORY: usize = 64 << 20;
/// The maximum memory use of a Lua state that is reused, in bytes. This also bounds the compiled scripts.
pub(super) const RETAINED_MAX: usize = 2 << 20;
/// The longest error message of a script, in bytes.
pub(super) const ERROR_MAX: usize = 64 << 10;
