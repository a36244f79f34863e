//! The identity of this process.

/// Returns the host name and the process id.
pub(crate) fn process_name() -> String {
    #[cfg(unix)]
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    #[cfg(not(unix))]
    let host = std::env::var("COMPUTERNAME").unwrap_or_default();
    format!("{host}-{}", platform::process::id())
}
