//! The client's side of a backup.

use std::io::Write;
use std::task::Waker;
use std::time::Duration;

use cluster::call::{Attempt, CallError, Caller, Operation, Prepared, RetryDecision};
use cluster::{NodeId, TooLong};

use super::error::Error;
use super::file::{Summary, Writer};
use super::protocol::{Manifest, Reply, Request, Source};

/// The pause before a read is repeated because the node had no bytes ready.
const POLL: Duration = Duration::from_millis(5);
/// The pause before a read is repeated because its connection has failed.
const RECONNECT: Duration = Duration::from_millis(50);
/// The number of attempts among which the timeout of the first request is divided.
const ATTEMPTS: u32 = 3;
/// The time that a node may take to prepare a chunk. A durable machine may first have to copy or audit its whole state.
const STALL_MAX: Duration = Duration::from_mins(10);

/// Writes a backup of the cluster behind `caller` to `to`. Blocks until the backup is complete.
///
/// `timeout` applies to each request, not to the whole backup. If a connection fails, the request for a chunk is
/// repeated until `timeout` has elapsed, and the last repetition gets a whole `timeout` too. A node that responds
/// may take ten minutes to prepare a chunk, or `timeout` if that is longer.
///
/// # Errors
/// Fails like [`download`].
pub fn download_from<N: Source>(
    caller: &Caller<N>,
    timeout: Duration,
    to: impl Write,
) -> Result<Summary, Error> {
    let mut exporter = None;
    let send = |request: Request| {
        // A chunk gets the whole timeout, because no other node has it.
        let silence_max = if exporter.is_some() { timeout } else { timeout / ATTEMPTS };
        let begun = platform::now();
        loop {
            let exchange = Exchange { request: request.clone(), silence_max };
            let (node, outcome) = caller.start(exporter, timeout, exchange).wait();
            exporter = Some(node);
            match outcome {
                // The connection has failed, but the node may still have the export.
                Err(CallError::Unknown { .. } | CallError::Unavailable { .. })
                    if matches!(request, Request::Read { .. })
                        && platform::since(begun) < timeout =>
                {
                    platform::thread::sleep(RECONNECT);
                }
                Err(CallError::TooLong(TooLong::UNREADABLE_REQUEST)) => {
                    let why = "does not support backups; upgrade every node of the cluster";
                    return Err(Error::Refused(format!("{node} {why}")));
                }
                outcome => return N::backup_reply(outcome?),
            }
        }
    };
    download_within(timeout.max(STALL_MAX), send, to)
}

/// A request of a download. Its result includes the node that was asked last.
struct Exchange {
    request: Request,
    silence_max: Duration,
}

impl<N: Source> Operation<N> for Exchange {
    type Output = (NodeId, Result<N::Response, CallError>);

    fn prepare(&mut self, _: Attempt, _: &dyn Fn() -> Waker) -> Prepared<N::Request, Self::Output> {
        Prepared::Send(N::backup_request(self.request.clone()))
    }

    fn on_response(
        &mut self,
        response: N::Response,
        attempt: Attempt,
    ) -> RetryDecision<Self::Output> {
        match N::redirect(&response) {
            Some(redirect) => RetryDecision::Redirect(redirect.to),
            None => RetryDecision::Done((attempt.node, Ok(response))),
        }
    }

    fn on_error(&mut self, error: CallError, last: Attempt) -> Self::Output {
        (last.node, Err(error))
    }

    fn silence_max(&self, _: u32) -> Option<Duration> {
        Some(self.silence_max)
    }

    /// A snapshot can take long to open, and each repetition of [`Request::Begin`] would open another one.
    fn may_run_long(&self) -> bool {
        true
    }
}

/// Writes a backup to `to`, holding one chunk in memory at a time. Blocks until the backup is complete.
///
/// `send` must deliver the first request to the leader, and all later requests to the same node.
///
/// # Errors
/// Returns the errors of `send` and `to`, [`Error::Refused`] or [`Error::Interrupted`]. Returns [`Error::Stalled`] if the
/// node prepares no chunk for ten minutes. Discard the output after an error.
pub fn download(
    send: impl FnMut(Request) -> Result<Reply, Error>,
    to: impl Write,
) -> Result<Summary, Error> {
    download_within(STALL_MAX, send, to)
}

fn download_within(
    stall_max: Duration,
    mut send: impl FnMut(Request) -> Result<Reply, Error>,
    to: impl Write,
) -> Result<Summary, Error> {
    let (export, manifest) = match send(Request::Begin)? {
        Reply::Begun { export, manifest } => (export, manifest),
        reply => return Err(failure(reply)),
    };
    let copied = copy(|offset| send(Request::Read { export, offset }), manifest, stall_max, to);
    if !matches!(copied, Err(Error::Call(_))) {
        // If this request fails, the export expires.
        let _ = send(Request::Close { export });
    }
    copied
}

fn copy(
    mut read: impl FnMut(u64) -> Result<Reply, Error>,
    manifest: Manifest,
    stall_max: Duration,
    to: impl Write,
) -> Result<Summary, Error> {
    let mut writer = Writer::new(to, &manifest)?;
    let (mut bytes, mut asked_at) = (0, platform::now());
    loop {
        match read(bytes)? {
            Reply::Data(chunk) => {
                writer.write(&chunk)?;
                bytes += chunk.len() as u64;
                asked_at = platform::now();
            }
            Reply::Later if platform::since(asked_at) >= stall_max => {
                return Err(Error::Stalled(stall_max));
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

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::Position;

    #[test]
    fn download_closes_an_export_that_never_has_a_chunk() {
        let manifest = Manifest { kind: "raft".into(), position: Position::default(), taken_at: 0 };
        let mut requests = Vec::new();
        let send = |request: Request| {
            requests.push(request.clone());
            assert!(requests.len() < 100, "the download does not end");
            Ok(match request {
                Request::Begin => Reply::Begun { export: 1, manifest: manifest.clone() },
                _ => Reply::Later,
            })
        };
        assert_matches!(download_within(2 * POLL, send, Vec::new()), Err(Error::Stalled(_)));
        assert_eq!(requests.last(), Some(&Request::Close { export: 1 }));
    }
}
