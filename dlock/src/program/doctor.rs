//! The `doctor` subcommand, which examines the engine behind a URL.

use cluster::cli::say;
use dlock::client::{Error, ErrorKind};
use dlock_client::internal::{Finding, Severity};

use crate::program::target::Target;

pub(crate) fn run(target: &Target) -> anyhow::Result<()> {
    let engine = target.engine(false)?;
    let mut findings = vec![match engine.check_permissions().wait() {
        Ok(()) => Finding::good("permissions", "no required permission is missing"),
        Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error.into()),
        Err(error) => Finding::error("permissions", error),
    }];
    let diagnosed = engine.diagnose().wait().map(|more| findings.extend(more));
    for Finding { topic, severity, text } in &findings {
        let verdict = match severity {
            Severity::Good => "ok",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        say!("{verdict:<8} {topic:<12} {}", text.replace(char::is_control, " "))?;
    }
    if findings.iter().any(|finding| finding.severity == Severity::Error) {
        return Err(Error::new(ErrorKind::Denied, "clients with this URL cannot take locks").into());
    }
    Ok(diagnosed?)
}
