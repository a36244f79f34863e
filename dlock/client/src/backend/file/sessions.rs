//! The files `session-ID`, one for each session.
//!
//! A file contains the fields of a [`Stamp`] as four little-endian `u64`s, with times in nanoseconds. The release
//! 7e28fff writes and reads only the first two. The owner claims the file, so other processes can see that the owner
//! has exited. The files are not synced, because no holder survives a power loss.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::os;
use crate::backend::contract::SessionStatus;
use crate::backend::task::{after, random_id};

const PREFIX: &str = "session-";
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The number of live sessions after which the first sweep stops, because many processes may start at once.
const FIRST_SWEEP_LIVE: usize = 4;

/// The properties that all sessions of a client share.
#[derive(Clone, Copy)]
pub(super) struct Owner {
    /// The address of the client's mailbox.
    pub(super) mailbox: u64,
    /// Whether the work under the locks ends with the process.
    pub(super) works_alone: bool,
}

struct Stamp {
    /// The machine's monotonic clock at the last renewal.
    renewed: Duration,
    ttl: Duration,
    owner: Owner,
}

impl Stamp {
    /// Returns `None` if the file is missing, or if its owner died before the first write.
    fn read(path: &Path) -> io::Result<Option<Self>> {
        let mut fields = [[0; 8]; 4];
        match File::open(path).and_then(|mut file| file.read(fields.as_flattened_mut())) {
            Ok(16..) => {}
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => return Ok(None),
        }
        let [renewed, ttl, mailbox, works_alone] = fields.map(u64::from_le_bytes);
        let [renewed, ttl] = [renewed, ttl].map(Duration::from_nanos);
        Ok(Some(Self { renewed, ttl, owner: Owner { mailbox, works_alone: works_alone == 1 } }))
    }

    fn write(&self, mut file: &File) -> io::Result<()> {
        let nanos = |span: Duration| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        let fields = [
            nanos(self.renewed),
            nanos(self.ttl),
            self.owner.mailbox,
            self.owner.works_alone.into(),
        ];
        file.rewind()?;
        file.write_all(fields.map(u64::to_le_bytes).as_flattened())
    }
}

pub(super) struct Sessions {
    directory: PathBuf,
    owner: Owner,
    own: HashMap<u64, File>,
    next_sweep: Option<Instant>,
}

impl Sessions {
    pub(super) fn new(directory: &Path, owner: Owner) -> Self {
        Self { directory: directory.to_owned(), owner, own: HashMap::new(), next_sweep: None }
    }

    pub(super) fn open(&mut self, ttl: Duration) -> io::Result<u64> {
        let (id, file) = self.create(ttl)?;
        os::claim(&file)?;
        self.own.insert(id, file);
        Ok(id)
    }

    pub(super) fn create(&mut self, ttl: Duration) -> io::Result<(u64, File)> {
        match self.next_sweep {
            None => self.sweep(FIRST_SWEEP_LIVE)?,
            Some(due) if Instant::now() >= due => self.sweep(usize::MAX)?,
            Some(_) => {}
        }
        let id = random_id();
        let file = os::create(&self.directory, &format!("{PREFIX}{id}"))?;
        self.stamp(&file, ttl)?;
        Ok((id, file))
    }

    pub(super) fn renew(&mut self, id: u64, ttl: Duration) -> io::Result<bool> {
        match self.status(id)?.and(self.own.get(&id)) {
            Some(file) => self.stamp(file, ttl).map(|()| true),
            None => Ok(false),
        }
    }

    pub(super) fn close(&mut self, id: u64) -> io::Result<()> {
        self.own.remove(&id);
        match fs::remove_file(self.path(id)) {
            // In a sticky directory, the file stays until its own user sweeps. It is never renewed once it has expired.
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) =>
            {
                Ok(())
            }
            removed => removed,
        }
    }

    /// Returns the address of the mailbox of another client's session.
    pub(super) fn mailbox_of(&self, id: u64) -> Option<u64> {
        let path = (!self.own.contains_key(&id)).then(|| self.path(id))?;
        Some(Stamp::read(&path).ok()??.owner.mailbox)
    }

    /// Returns the status of a session, and deletes the session if it has expired.
    pub(super) fn status(&mut self, id: u64) -> io::Result<Option<SessionStatus>> {
        match self.read_status(id)?.filter(|status| !status.remaining.is_zero()) {
            None => self.close(id).map(|()| None),
            status => Ok(status),
        }
    }

    fn read_status(&self, id: u64) -> io::Result<Option<SessionStatus>> {
        let path = self.path(id);
        let Some(Stamp { renewed, ttl, owner }) = Stamp::read(&path)? else { return Ok(None) };
        let (now, is_connected) = (os::uptime()?, os::is_claimed(&path)?);
        // The clock restarts when the machine boots. A renewal that seems to be in the future was before the boot.
        let mut elapsed = now.checked_sub(renewed).unwrap_or(now);
        if elapsed >= ttl && is_connected && !self.own.contains_key(&id) {
            // One side may be in a time namespace whose offset it does not know, so the file's age must agree.
            elapsed = path.metadata()?.modified()?.elapsed().unwrap_or(elapsed);
        }
        let has_exited = owner.works_alone && !is_connected;
        Ok(Some(SessionStatus { remaining: ttl.saturating_sub(elapsed), is_connected, has_exited }))
    }

    /// Deletes expired sessions in random order, until it has seen `live_max` others.
    fn sweep(&mut self, live_max: usize) -> io::Result<()> {
        self.next_sweep = Some(after(SWEEP_INTERVAL));
        let mut ids: Vec<u64> = self.own.keys().copied().collect();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            ids.extend(
                name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u64>().ok()),
            );
        }
        let order = random_id();
        ids.sort_unstable_by_key(|id| id ^ order);
        // An unreadable file must not block the locks that do not depend on it.
        ids.into_iter().filter_map(|id| self.status(id).ok()?).take(live_max).for_each(drop);
        Ok(())
    }

    fn stamp(&self, file: &File, ttl: Duration) -> io::Result<()> {
        Stamp { renewed: os::uptime()?, ttl: ttl.saturating_add(os::TICK), owner: self.owner }
            .write(file)
    }

    fn path(&self, id: u64) -> PathBuf {
        self.directory.join(format!("{PREFIX}{id}"))
    }
}
