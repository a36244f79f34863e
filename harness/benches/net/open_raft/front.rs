//! The Redis frontend for openraft. It is as thin as the frontend of `raft`, and works the same way.

use bytes::Bytes;
use openraft::Raft;
use resp::{Command, Condition, Pipeline, Reply, Store, together};
use rivals::openraft::adapter::lock;
use tokio::runtime::Handle;

use super::map::{Map, Sets, Types};

/// The maximum number of key and value bytes per entry, as in `raft`.
const ENTRY: usize = 512 << 10;

pub(super) struct Front {
    pub(super) raft: Raft<Types>,
    pub(super) map: Map,
    pub(super) runtime: Handle,
}

impl Front {
    /// Executes the writes at the front of `pipeline` as one entry.
    fn write(&self, pipeline: &mut Pipeline<()>) {
        let mut sets: Vec<(Bytes, Bytes)> = Vec::new();
        while let Some(Command::Set { key, value, .. }) = pipeline.take_if(is_plain_set) {
            sets.push((key.into(), value.into()));
        }
        let count = sets.len();
        let written = self.runtime.block_on(self.raft.client_write(Sets(sets.into())));
        let reply = written.map_or_else(Reply::err, |_| Reply::Ok);
        (0..count).for_each(|_| pipeline.reply(reply.clone()));
    }

    /// Answers the reads at the front of `pipeline`. All of them arrived before the leadership check, so they can share
    /// it.
    fn read(&self, pipeline: &mut Pipeline<()>) {
        let leads = self.runtime.block_on(self.raft.ensure_linearizable());
        let failure = leads.err().map(Reply::err);
        let held = lock(&self.map.0);
        while let Some(Command::Get(key)) = pipeline.take_if(is_get) {
            let found =
                || held.get(&key[..]).map_or(Reply::Nil, |value| Reply::Bytes(value.to_vec()));
            pipeline.reply(failure.clone().unwrap_or_else(found));
        }
    }
}

impl Store for Front {
    type Session = ();

    const GATHERS: bool = true;

    fn carry_out(&self, pipeline: &mut Pipeline<()>) {
        while let Some(next) = pipeline.first() {
            if is_get(next) {
                self.read(pipeline);
            } else if is_plain_set(next) {
                self.write(pipeline);
            } else if pipeline.take().is_some() {
                pipeline.reply(Reply::err("unsupported command"));
            }
        }
    }

    fn carry_out_all(&self, pipelines: &mut [&mut Pipeline<()>]) {
        together(pipelines, ENTRY, |run| self.carry_out(run));
    }

    /// Reports the leader in the `INFO` format of `raft`.
    ///
    /// A leader reports itself only once all followers have its whole log. If it were killed just after another node
    /// restarted, that node would campaign unsuccessfully, and failover would take one or two timeouts longer than
    /// after an isolated crash.
    fn info(&self) -> String {
        let seen = self.raft.metrics().borrow().clone();
        let mut followers = seen.replication.iter().flatten();
        let caught_up = followers.all(|(_, has)| has.map(|last| last.index) == seen.last_log_index);
        let leader = seen.current_leader.filter(|_| caught_up);
        leader.map_or_else(String::new, |leader| format!("n{leader}:role=Leader\r\n"))
    }
}

fn is_get(command: &Command) -> bool {
    matches!(command, Command::Get(_))
}

fn is_plain_set(command: &Command) -> bool {
    let Command::Set { condition, expires_in, returns_old, .. } = command else { return false };
    *condition == Condition::Always && expires_in.is_none() && !returns_old
}
