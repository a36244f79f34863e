//! A client process, which executes the suite's operations through the public API of [`dlock::Client`].
//!
//! Requests and replies are lines of JSON, each with the number of its request. Beside them, the process runs the workload
//! of `lock-tasks` on other locks.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use cluster::command::{complain, say};
use dlock::LockRequest;
use dlock::client::{Error, ErrorKind, Guard};
use failures::operations::{Answer, Op, Outcome, Refusal};
use lock_tasks::Application;
use serde::{Deserialize, Serialize};

use crate::recorder::FileRecorder;

const CONNECT_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Acquire { lock: u32, owner: u32, ttl: Duration, wait: Duration },
    Check { owner: u32 },
    Release { owner: u32 },
    Inspect { lock: u32 },
}

impl Request {
    /// Translates a lock operation. A guard renews itself, so a renewal only reads the guard's validity.
    pub(crate) fn of(op: &Op) -> Option<Self> {
        Some(match *op {
            Op::Acquire { lock, owner, ttl, wait, .. } => Self::Acquire { lock, owner, ttl, wait },
            Op::Renew { owner, .. } => Self::Check { owner },
            Op::Release { owner, .. } => Self::Release { owner },
            Op::Inspect { lock } => Self::Inspect { lock },
            _ => return None,
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Acquired { token: u64, valid_for: Duration },
    Valid { valid_for: Duration },
    Released,
    Holder { token: Option<u64> },
    Busy,
    Lost,
    Failed,
}

impl Reply {
    pub(crate) fn into_answer(self) -> Answer {
        match self {
            // The API does not reveal the order of arrival.
            Self::Acquired { token, valid_for } => {
                Ok(Outcome::Acquired { token, arrival: 0, valid_for })
            }
            Self::Valid { valid_for } => Ok(Outcome::Renewed { valid_for }),
            Self::Released => Ok(Outcome::Released { holds_left: 0 }),
            Self::Holder { token } => Ok(Outcome::Holder { token }),
            Self::Busy => Err(Refusal::Busy),
            Self::Lost => Err(Refusal::NotHolder),
            Self::Failed => Err(Refusal::Unknown),
        }
    }

    fn of_error(error: Error) -> Self {
        if error.kind() == ErrorKind::Busy {
            return Self::Busy;
        }
        complain!("{error}");
        if error.kind() == ErrorKind::Lost { Self::Lost } else { Self::Failed }
    }
}

struct Locks {
    client: dlock::Client,
    /// The guard of each owner. An owner holds one lock at a time.
    guards: Mutex<HashMap<u32, Guard>>,
}

impl Locks {
    fn execute(&self, request: Request) -> Result<Reply, Error> {
        let received = Instant::now();
        let validity =
            |guard: &Guard| guard.check().map(|until| until.saturating_duration_since(received));
        match request {
            Request::Acquire { lock, owner, ttl, wait } => {
                let request = LockRequest::exclusive(name(lock)).with_wait(wait);
                let guard = self.client.with_ttl(ttl).acquire(request).wait()?;
                let (token, valid_for) =
                    (guard.token().get(), validity(&guard).unwrap_or_default());
                locked(&self.guards).insert(owner, guard);
                Ok(Reply::Acquired { token, valid_for })
            }
            Request::Check { owner } => match locked(&self.guards).get(&owner) {
                Some(guard) => Ok(Reply::Valid { valid_for: validity(guard)? }),
                None => Ok(Reply::Lost),
            },
            Request::Release { owner } => {
                let Some(guard) = locked(&self.guards).remove(&owner) else {
                    return Ok(Reply::Lost);
                };
                guard.release().wait().map(|()| Reply::Released)
            }
            Request::Inspect { lock } => {
                let holders = self.client.inspect(name(lock)).wait()?.holders;
                Ok(Reply::Holder { token: holders.first().map(|it| it.token.get()) })
            }
        }
    }
}

fn name(lock: u32) -> String {
    format!("lock-{lock}")
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Serves requests concurrently until standard input ends.
pub(crate) fn serve(url: &str, recording: &Path) -> anyhow::Result<()> {
    let backend = loop {
        match dlock::backend::open(url).wait() {
            Err(error) if error.kind() == ErrorKind::Unavailable => complain!("{error}"),
            connected => break connected?,
        }
        thread::sleep(CONNECT_INTERVAL);
    };
    let (client, recording) = (dlock::Client::new(backend.clone()), FileRecorder::open(recording)?);
    let mut application =
        Application::start(&std::process::id().to_string(), backend, Arc::new(recording));
    thread::spawn(move || application.run(2, Duration::MAX));
    let locks = Arc::new(Locks { client, guards: Mutex::default() });
    for line in io::stdin().lines() {
        let (number, request): (u64, Request) = serde_json::from_str(&line?)?;
        let locks = Arc::clone(&locks);
        thread::spawn(move || {
            let reply = locks.execute(request).unwrap_or_else(Reply::of_error);
            // The write fails only if the suite has exited.
            let _ = say!("{}", serde_json::json!([number, reply]));
        });
    }
    Ok(())
}
