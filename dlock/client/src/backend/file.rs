//! The `file:` backend: a directory that the processes of one machine share.
//!
//! A worker thread executes requests in batches. It locks the directory during a batch, and
//! makes the batch's writes durable with one sync before it replies.

mod doctor;
mod mailbox;
#[cfg_attr(unix, path = "file/unix.rs")]
#[cfg_attr(windows, path = "file/windows.rs")]
mod os;
mod records;
mod sessions;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};
use std::{io, iter, thread};

use mailbox::Mailbox;
use records::{BATCH_MAX, Records};
use sessions::{Owner, Sessions};

use super::contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
use super::engine::{Engine, Finding};
use super::error::{Error, ErrorKind};
use super::notifier::Notifier;
use super::options::ConnectOptions;
use super::task::{REQUEST_TIMEOUT, after, locked, random_id, timeout_at};
use super::url::{Url, decode};

/// A worker that has been busy for this long pauses for [`YIELD`], because `flock` is not fair.
const BUSY_MAX: Duration = Duration::from_millis(25);
const YIELD: Duration = Duration::from_micros(200);

/// Executes a request, and returns the function that delivers the result once the batch is durable.
type Job = Box<dyn FnOnce(Result<&mut Directory, Error>) -> Reply + Send>;
type Reply = Box<dyn FnOnce(Result<(), Error>)>;

pub(super) struct Files {
    path: Arc<Path>,
    jobs: mpsc::Sender<Job>,
    notifier: Notifier,
    mailbox: Option<Arc<Mailbox>>,
}

impl Files {
    pub(super) async fn open(url: Url, options: &ConnectOptions) -> Result<Self, Error> {
        let path = path_of(&url)?;
        let files = Self::start(&path, options).map_err(|error| failure(&path, &error))?;
        if !options.creates_nothing || files.is_set_up() {
            // An empty request reports an unreadable or corrupt directory now.
            files.run(|_| Ok(())).await?;
        }
        Ok(files)
    }

    fn start(path: &Path, options: &ConnectOptions) -> io::Result<Self> {
        let path: Arc<Path> = std::path::absolute(path)?.into();
        if !options.creates_nothing {
            os::create_directory(&path)?;
        }
        let owner = Owner { mailbox: random_id(), works_alone: !options.runs_jobs };
        let (records, sessions) = (Records::new(&path), Sessions::new(&path, owner));
        let directory = Directory { path: path.to_path_buf(), records, sessions };
        let ((jobs, inbox), notifier) = (mpsc::channel(), Notifier::default());
        thread::Builder::new()
            .name("dlock-file".to_owned())
            .spawn(move || directory.serve(&inbox))?;
        let mailbox = Mailbox::open(owner.mailbox, notifier.clone()).ok().map(Arc::new);
        Ok(Self { path, jobs, notifier, mailbox })
    }

    /// Returns the directory, or its closest ancestor that exists.
    fn existing(&self) -> &Path {
        self.path.ancestors().find(|it| it.exists()).unwrap_or(&self.path)
    }

    fn run<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut Directory) -> io::Result<T> + Send + 'static,
    ) -> Call<T> {
        let slot = Arc::new(Slot::default());
        let sender = Arc::clone(&slot);
        let job: Job = Box::new(move |directory| {
            if sender.is_claimed.swap(true, Ordering::SeqCst) {
                return Box::new(drop);
            }
            let result =
                directory.and_then(|it| request(it).map_err(|error| failure(&it.path, &error)));
            Box::new(move |committed| {
                *locked(&sender.result) = Some(committed.and(result));
                sender.filled.notify(0);
            })
        });
        if self.jobs.send(job).is_err() {
            return Call::ready(Err(Error::new(
                ErrorKind::Engine,
                "the worker thread has panicked",
            )));
        }
        // The worker waits for the directory without a timeout, and the process that has locked it may be suspended.
        let (path, deadline) = (Arc::clone(&self.path), after(REQUEST_TIMEOUT));
        Call::run(async move {
            let reply = || slot.filled.until(0, || locked(&slot.result).take());
            match timeout_at(deadline, reply()).await {
                Some(result) => result,
                None if slot.is_claimed.swap(true, Ordering::SeqCst) => reply().await,
                None => {
                    let problem = "another process keeps it locked, or its disk has stalled";
                    Err(failure(&path, &io::Error::new(io::ErrorKind::TimedOut, problem)))
                }
            }
        })
    }
}

/// The state that a call shares with its job.
struct Slot<T> {
    /// Set by the worker when it starts the job, or by the call when it times out. Only the first of them proceeds.
    is_claimed: AtomicBool,
    result: Mutex<Option<Result<T, Error>>>,
    filled: Notifier,
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self { is_claimed: false.into(), result: Mutex::default(), filled: Notifier::default() }
    }
}

impl Engine for Files {
    fn is_set_up(&self) -> bool {
        !matches!(self.path.join("records").try_exists(), Ok(false))
    }

    fn diagnose(&self) -> Call<Vec<Finding>> {
        Call::ready(Ok(doctor::diagnose(&self.path, self.existing())))
    }
}

impl Backend for Files {
    fn durability(&self) -> Durability {
        Durability::Local
    }

    fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    fn notifies_other_clients(&self) -> bool {
        self.mailbox.is_some()
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_millis(25)
    }

    fn queue_poll_interval(&self) -> Duration {
        self.poll_interval() * if self.mailbox.is_some() { 4 } else { 1 }
    }

    fn check_permissions(&self) -> Call<()> {
        Call::ready(
            os::check_writable(self.existing()).map_err(|error| failure(&self.path, &error)),
        )
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        self.run(move |it| Ok(names.iter().map(|name| it.records.get(name)).collect()))
    }

    fn write(&self, writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        let written = self.run(|it| {
            let recipients = Vec::from_iter(writes.iter().flat_map(|it| &it.recipients).copied());
            let address = |(topic, session)| Some((it.sessions.mailbox_of(session)?, topic));
            Ok(it.records.write(writes).map(|version| {
                (version, Vec::from_iter(recipients.into_iter().filter_map(address)))
            }))
        });
        let mailbox = self.mailbox.clone();
        let sent = Call::run(async move {
            let Some((version, letters)) = written.await? else { return Ok(None) };
            if let Some(mailbox) = mailbox {
                letters.into_iter().for_each(|(address, topic)| mailbox.send(address, topic));
            }
            Ok(Some(version))
        });
        self.notifier.notify_after(sent, topics)
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        self.run(move |it| Ok(it.records.names(after).take(limit).cloned().collect()))
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        self.run(move |it| it.sessions.open(ttl))
    }

    fn start_timer(&self, ttl: Duration) -> Call<u64> {
        self.run(move |it| Ok(it.sessions.create(ttl)?.0))
    }

    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool> {
        self.run(move |it| it.sessions.renew(id, ttl))
    }

    fn close_session(&self, id: u64) -> Call<()> {
        self.run(move |it| it.sessions.close(id))
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        self.run(move |it| ids.into_iter().map(|id| it.sessions.status(id)).collect())
    }
}

struct Directory {
    path: PathBuf,
    records: Records,
    sessions: Sessions,
}

impl Directory {
    fn serve(mut self, inbox: &mpsc::Receiver<Job>) {
        let mut busy = Duration::ZERO;
        for first in inbox {
            let started = Instant::now();
            let lock = self.begin().map_err(|error| failure(&self.path, &error));
            let batch = iter::once(first).chain(inbox.try_iter()).take(BATCH_MAX);
            let replies: Vec<_> = batch
                .map(|job| job(lock.as_ref().map(|_| &mut self).map_err(Error::clone)))
                .collect();
            let committed = lock.and_then(|_lock| {
                self.records.commit().map_err(|error| failure(&self.path, &error))
            });
            replies.into_iter().for_each(|reply| reply(committed.clone()));
            busy += started.elapsed();
            if busy > BUSY_MAX {
                busy = Duration::ZERO;
                thread::sleep(YIELD);
            }
        }
    }

    /// Locks the directory, and reads the writes of other processes. Closing the returned file unlocks the directory.
    fn begin(&mut self) -> io::Result<File> {
        let lock = os::lock_directory(&self.path)?;
        self.records.catch_up()?;
        Ok(lock)
    }
}

fn path_of(url: &Url) -> Result<PathBuf, Error> {
    url.refuse_other_parameters()?;
    let path = match url.location.strip_prefix("//") {
        Some(path) if path.is_empty() || path.starts_with(['/', '.', '~']) => path,
        Some(path) if path.starts_with("localhost/") => &path["localhost".len()..],
        Some(_) => {
            return Err(Error::invalid(
                "a file: URL has no host; write file:/absolute or file:relative",
            ));
        }
        None => &url.location,
    };
    // Windows writes a drive as `file:///C:/locks`.
    let has_drive = |path: &&str| cfg!(windows) && path.get(1..2) == Some(":");
    let path = path.strip_prefix('/').filter(has_drive).unwrap_or(path);
    // The default ignores `XDG_STATE_HOME`, which often differs between a shell and a cron job.
    let path = PathBuf::from(decode(if path.is_empty() { "~/.local/state/dlock" } else { path })?);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative), Some(home)) => Ok(home.join(relative)),
        (Ok(_), None) => {
            Err(Error::invalid("there is no home directory; use a URL such as file:/var/lib/locks"))
        }
        (Err(_), _) => Ok(path),
    }
}

fn failure(path: &Path, error: &io::Error) -> Error {
    let kind = match error.kind() {
        io::ErrorKind::TimedOut => ErrorKind::Unavailable,
        io::ErrorKind::PermissionDenied => ErrorKind::Denied,
        _ => ErrorKind::Engine,
    };
    let remedy = match kind {
        ErrorKind::Denied => "; all its users must be able to write and replace its files",
        _ => "",
    };
    Error::new(
        kind,
        format_args!("cannot use the lock directory {}: {error}{remedy}", path.display()),
    )
}
