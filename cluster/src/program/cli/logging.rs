//! Logging to standard error.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;

use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::Failure;
use super::output::{Output, detach_stderr};
use crate::InvalidConfig;
use crate::net::node_list::clean;

/// The crates whose names are targets. Any other word without `::` or `=` is probably a mistyped level.
const CRATES: [&str; 7] = ["bully", "cluster", "dlock", "quorum", "raft", "resp", "wal"];
/// The description of valid values in error messages.
const EXPECTED: &str =
    "off, error, warn, info, debug or trace, or levels by target such as `info,raft=debug`";

/// The value of `--log`, set when logging is initialized.
static OPTION: OnceLock<String> = OnceLock::new();

/// Logging options.
#[derive(Clone, Debug, clap::Args)]
pub struct Logging {
    /// Log level for standard error (off, error, warn, info, debug, trace), or levels by target
    /// (`info,cluster::net=debug`). Defaults to RUST_LOG
    #[arg(long, global = true, value_name = "LEVELS", value_parser = option)]
    log: Option<Targets>,
}

impl Logging {
    /// Initializes logging to standard error, with colours if that is a terminal and `NO_COLOR` is not set.
    ///
    /// If neither `--log` nor `RUST_LOG` sets a level, the default is `info` for a server (`serves` is `true`) and
    /// `error` for a client.
    ///
    /// A separate thread writes the log, and lines are dropped if standard error stays blocked. In a server, the same
    /// applies to [`complain!`](crate::complain) and to panic messages, so this function replaces the panic hook.
    ///
    /// From this call on, a write beyond the limit on file sizes fails, instead of killing the process without a message.
    ///
    /// # Errors
    /// Returns [`Failure::Invalid`] if `RUST_LOG` is malformed, and [`Failure::System`] if the thread cannot be
    /// spawned.
    pub fn begin(self, serves: bool) -> Result<(), Failure> {
        if platform::is_simulated() {
            // The simulator collects the events of all its processes.
            return Ok(());
        }
        #[cfg(unix)]
        catch_file_size_signal().map_err(Failure::system("catch signals"))?;
        let output = match serves {
            true => detach_stderr()?.clone(),
            false => Output::start("stderr", io::stderr())?,
        };
        let (mut levels, unknown) = match self.log {
            Some(levels) => {
                OPTION.get_or_init(|| levels.to_string());
                (levels, Vec::new())
            }
            None => {
                let text = std::env::var_os("RUST_LOG").unwrap_or_default();
                let text = text.to_string_lossy();
                let invalid = || InvalidConfig::new("RUST_LOG", format_args!("{text:?}"), EXPECTED);
                parse(&text).ok_or_else(invalid)?
            }
        };
        if levels.default_level().is_none() {
            levels =
                levels.with_default(if serves { LevelFilter::INFO } else { LevelFilter::ERROR });
        }
        let layer = tracing_subscriber::fmt::layer()
            .with_writer(move || LogWriter { output: output.clone(), flushes: !serves })
            .with_ansi(colours(&io::stderr()))
            // Internal errors would be written to standard error directly.
            .log_internal_errors(false);
        // Keep the existing subscriber if there is one.
        let _ = tracing_subscriber::registry().with(layer.with_filter(levels)).try_init();
        // Not an error, because the variable may be meant for another program.
        for word in unknown {
            tracing::warn!(target: "cluster::cli::logging", "RUST_LOG has {word:?}, expected {EXPECTED}");
        }
        Ok(())
    }
}

/// Installs a handler for `SIGXFSZ`, unless it is ignored. Child processes would inherit an ignored signal, but no handler.
#[cfg(unix)]
fn catch_file_size_signal() -> io::Result<()> {
    use signal_hook::consts::SIGXFSZ;
    if !crate::net::process::ignored_signals()(SIGXFSZ) {
        signal_hook::flag::register(SIGXFSZ, std::sync::Arc::default())?;
    }
    Ok(())
}

/// Returns the value of `--log`, which `dev` passes on to its nodes.
pub(super) fn levels_option() -> Option<&'static str> {
    OPTION.get().map(String::as_str)
}

/// Queues each write as one line. The formatter writes an event in one call.
struct LogWriter {
    output: Output,
    /// Whether to wait for each line. A client may exit at any time, and also writes to standard error directly.
    flushes: bool,
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.output.push(line);
        if self.flushes {
            self.output.flush();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Parses the value of `--log`.
fn option(text: &str) -> Result<Targets, String> {
    match parse(text) {
        Some((levels, unknown)) if unknown.is_empty() => Ok(levels),
        _ => Err(format!("expected {EXPECTED}")),
    }
}

/// Parses a list of `LEVEL`, `TARGET=LEVEL` and `TARGET`. Also returns the targets without a level that are unknown.
fn parse(text: &str) -> Option<(Targets, Vec<String>)> {
    let (mut directives, mut unknown) = (Vec::new(), Vec::new());
    for item in clean(text).split(',').map(str::trim).filter(|item| !item.is_empty()) {
        directives.push(match (item.split_once('='), level(item)) {
            (Some((target, name)), _) => format!("{}={}", target.trim(), level(name)?),
            (None, Some(level)) => level.to_string(),
            (None, None) => {
                if !is_target(item) {
                    unknown.push(item.to_owned());
                }
                item.to_owned()
            }
        });
    }
    let levels = match directives.is_empty() {
        true => Targets::new(),
        false => directives.join(",").parse().ok()?,
    };
    Some((levels, unknown))
}

/// Parses a level, also by its name in syslog or Python.
fn level(name: &str) -> Option<LevelFilter> {
    match name.trim().to_ascii_lowercase().as_str() {
        "" => None,
        "none" => Some(LevelFilter::OFF),
        "err" | "crit" | "critical" | "fatal" => Some(LevelFilter::ERROR),
        "warning" => Some(LevelFilter::WARN),
        "notice" => Some(LevelFilter::INFO),
        name => name.parse().ok(),
    }
}

fn is_target(word: &str) -> bool {
    let is_program = || {
        let program = std::env::current_exe().unwrap_or_default();
        program.file_stem().is_some_and(|name| name.to_string_lossy().replace('-', "_") == word)
    };
    word.contains("::") || CRATES.contains(&word) || is_program()
}

/// Returns `true` if output to `out` should use colours (<https://no-color.org>).
pub(super) fn colours(out: &impl IsTerminal) -> bool {
    out.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|no| no.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_accepted_in_common_spellings() {
        for (typed, meant) in [
            ("warning", "warn"),
            ("WARNING", "warn"),
            ("info\r", "info"),
            ("\"Critical\"", "error"),
            ("warn, raft = Debug,", "warn,raft=debug"),
            ("cluster::net=warning", "cluster::net=warn"),
            ("raft,cluster::net", "raft=trace,cluster::net=trace"),
        ] {
            assert_eq!(option(typed), Ok(meant.parse().expect("levels")), "{typed:?}");
        }
    }

    #[test]
    fn mistyped_levels_are_refused() {
        for typed in ["wran", "info,verbose", "raft=loud", "raft=", "info debug", "a=b=info"] {
            assert_eq!(option(typed), Err(format!("expected {EXPECTED}")), "{typed:?}");
        }
    }

    #[test]
    fn syslog_levels_and_the_name_of_the_program_are_accepted() {
        assert_eq!(["none", "notice"].map(level), [LevelFilter::OFF, LevelFilter::INFO].map(Some));
        let program = std::env::current_exe().expect("a path");
        let name = program.file_stem().expect("a name").to_string_lossy().replace('-', "_");
        assert!(option(&name).is_ok());
    }
}
