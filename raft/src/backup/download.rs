//! The client's side of a backup.

use std::io::Write;
use std::time::Duration;

use cluster::TooLong;
use cluster::call::{CallError, Caller, RetryDecision, RoutedRequest};

use super::error::Error;
use super::file::{Summary, Writer};
use super::protocol::{Manifest, Reply, Request, Source};

/// The pause before a read is repeated because the node had no bytes ready.
const POLL: Duration = Duration::from_millis(5);
/// The number of attempts among which the timeout of the first request is divided.
const ATTEMPTS: u32 = 3;

/// Writes a backup of the cluster behind `caller` to `to`. Blocks until the backup is complete.
///
/// `timeout` applies to each request, not to the whole backup.
///
/// # Errors
/// Fails like [`download`].
pub fn download_from<N: Source>(
    caller: &Caller<N>,
    timeout: Duration,
    to: impl Write,
) -> Result<Summary, Error> {
    let mut exporter = None;
    let send = |request| {
        let request = RoutedRequest {
            request: N::backup_request(request),
            timeout,
            // A chunk gets the whole timeout, because a resent request discards the reply that is in transit.
            silence_max: Some(if exporter.is_some() { timeout } else { timeout / ATTEMPTS }),
            heard: RetryDecision::by_redirection::<N>,
        };
        let reply = caller.start(exporter, timeout, request).wait();
        exporter = Some(reply.node);
        match reply.outcome {
            Err(CallError::TooLong(TooLong::UNREADABLE_REQUEST)) => Err(Error::Refused(format!(
                "{} does not support backups; upgrade every node of the cluster",
                reply.node
            ))),
            outcome => N::backup_reply(outcome?),
        }
    };
    download(send, to)
}

/// Writes a backup to `to`, holding one chunk in memory at a time. Blocks until the backup is complete.
///
/// `send` must deliver the first request to the leader, and all later requests to the same node.
///
/// # Errors
/// Returns the errors of `send` and `to`, [`Error::Refused`] or [`Error::Interrupted`]. Discard the output after an error.
pub fn download(
    mut send: impl FnMut(Request) -> Result<Reply, Error>,
    to: impl Write,
) -> Result<Summary, Error> {
    let (export, manifest) = match send(Request::Begin)? {
        Reply::Begun { export, manifest } => (export, manifest),
        reply => return Err(failure(reply)),
    };
    let copied = copy(|offset| send(Request::Read { export, offset }), manifest, to);
    if !matches!(copied, Err(Error::Call(_))) {
        // If this request fails, the export expires.
        let _ = send(Request::Close { export });
    }
    copied
}

fn copy(
    mut read: impl FnMut(u64) -> Result<Reply, Error>,
    manifest: Manifest,
    to: impl Write,
) -> Result<Summary, Error> {
    let mut writer = Writer::new(to, &manifest)?;
    let mut bytes = 0;
    loop {
        match read(bytes)? {
            Reply::Data(chunk) => {
                writer.write(&chunk)?;
                bytes += chunk.len() as u64;
            }
            Reply::Later => platform::thread::sleep(POLL),
            Reply::End => return Ok(Summary { manifest, bytes, checksum: writer.finish()? }),
            reply => return Err(failure(reply)),
        }
    }
}

fn failure(reply: Reply) -> Error {
    match reply {
        Reply::Gone => Error::Interrupted,
        Reply::Refused(reason) => Error::Refused(reason),
        reply => Error::Refused(format!("the reply {reply:?} does not match the request")),
    }
}
