//! The node that combines the Raft core with watchers, backups and an optional durable machine.

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Duration;

use cluster::store::fail_node;
use cluster::{
    Access, Boot, CorruptRecords, EffectsOf, Extended, Input, InputOf, InvalidConfig, Members,
    Node, NodeId, Now, Redirect, RequestId, Settings, Standing, Timestamp,
};

use super::watchers::Watchers;
use super::{MachineMessage, ServiceReply, ServiceRequest};
use crate::durable::driver::{Answered, Driver};
use crate::{
    Completed, Config, Error, Event, Message, Raft, ReadLevel, Record, Reply, Request, Response,
    StateMachine, backup,
};

/// A Raft node that also serves watches and backups, and can run a durable machine. See the [module](super).
pub struct Service<S: StateMachine> {
    /// The core collects its effects in its own list, which is forwarded after each input.
    core: Raft<S>,
    /// Set if `S` stands for a durable machine.
    driver: Option<Driver<S>>,
    /// The reads that the core confirms, but does not answer.
    reads: BTreeMap<RequestId, Read<S::Query>>,
    watchers: Watchers,
    /// The backups of a machine in memory.
    exports: backup::Exports<S>,
}

enum Read<Q> {
    /// The query is `None` while the machine runs it.
    Query { query: Option<Q>, is_indexed: bool, until: Option<Timestamp> },
    /// The start of a backup of a durable machine.
    Backup,
}

impl<S: StateMachine> Service<S> {
    /// Returns the underlying Raft node.
    pub fn raft(&self) -> &Raft<S> {
        &self.core
    }

    pub(crate) fn into_raft(self) -> Raft<S> {
        self.core
    }

    fn on_request(&mut self, now: Now, id: RequestId, request: Request<S>) -> Result<(), Error> {
        let is_durable = self.driver.is_some();
        let (level, query) = match request {
            Request::Read(query) if is_durable => (ReadLevel::Index, query),
            Request::ReadLocal(query) if is_durable => (ReadLevel::Local, query),
            Request::ReadAt(level, query) if is_durable => (level, query),
            mut body => {
                if let Some(driver) = &mut self.driver {
                    body = driver.stamp(now, body, &self.core)?;
                }
                self.core.on_input(now, Input::Request { id, body });
                return Ok(());
            }
        };
        self.read(
            now,
            id,
            level,
            Read::Query { query: Some(query), is_indexed: false, until: None },
        )
    }

    fn on_service_request(
        &mut self,
        now: Now,
        id: RequestId,
        request: ServiceRequest<S::Query>,
        out: &mut EffectsOf<Self>,
    ) -> Result<(), Error> {
        match (request, &mut self.driver) {
            (ServiceRequest::Watch(after), _) => self.watchers.add(now, id, after, &self.core)?,
            (ServiceRequest::ReadIndexed(query), _) => {
                let read = Read::Query { query: Some(query), is_indexed: true, until: None };
                self.read(now, id, ReadLevel::Index, read)?;
            }
            (ServiceRequest::TimedRead { level, is_indexed, timeout, query }, _) => {
                let until = Some(now.monotonic + timeout);
                self.read(now, id, level, Read::Query { query: Some(query), is_indexed, until })?;
            }
            (ServiceRequest::Backup(backup::Request::Begin), Some(_)) => {
                self.read(now, id, ReadLevel::Index, Read::Backup)?;
            }
            (ServiceRequest::Backup(request), Some(driver)) => {
                driver.on_backup(now, id, request, &self.core, out);
            }
            (ServiceRequest::Backup(request), None) => {
                if let Some(reply) = self.exports.request(now, id, request, &mut self.core)? {
                    out.respond_now(id, ServiceReply::Backup(reply).wrap());
                }
            }
        }
        Ok(())
    }

    fn read(
        &mut self,
        now: Now,
        id: RequestId,
        level: ReadLevel,
        read: Read<S::Query>,
    ) -> Result<(), Error> {
        if self.reads.len() >= self.core.config.pending_max {
            return Err(Error::Overloaded);
        }
        self.core.read(now, id, level)?;
        self.reads.insert(id, read);
        Ok(())
    }

    fn on_message(
        &mut self,
        now: Now,
        from: NodeId,
        message: <Self as Node>::Message,
        out: &mut EffectsOf<Self>,
    ) {
        match (message.into_released(), &mut self.driver) {
            (Ok(mut body), driver) => {
                if let (Message::Install(install), Some(driver)) = (&mut body, driver) {
                    driver.on_install(install);
                }
                self.core.on_input(now, Input::Message { from, body });
            }
            (Err(message), Some(driver)) => {
                driver.on_message(now, from, message, &mut self.core, out);
            }
            (Err(_), None) => self.core.counts.dropped += 1,
        }
    }

    /// Continues the reads and backups that the core has confirmed. The core itself reports failures to clients.
    fn continue_reads(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        let completed = std::mem::take(&mut self.core.completed);
        for completed in &completed {
            match *completed {
                Completed::Readable { request } => self.on_readable(now, request, out),
                Completed::Failed { request, .. } => drop(self.reads.remove(&request)),
                _ => continue,
            }
            if let Some((request, reply)) = self.exports.complete(now, completed, &self.core) {
                out.respond_now(request, ServiceReply::Backup(reply).wrap());
            }
        }
        self.core.completed = completed;
    }

    fn on_readable(&mut self, now: Now, id: RequestId, out: &mut EffectsOf<Self>) {
        match (self.reads.get_mut(&id), &mut self.driver) {
            (Some(Read::Query { query, is_indexed, until }), Some(driver)) => {
                let timeout = until.map(|until| until.since(now.monotonic));
                if let Some(query) = query.take() {
                    driver.query(id, query, *is_indexed, timeout, &self.core);
                }
            }
            (Some(Read::Query { query: Some(query), .. }), None) => {
                let answer = self.core.query(query).map(|it| (self.core.applied_index(), it));
                self.answer((id, answer), out);
            }
            (Some(Read::Backup), Some(driver)) => {
                self.reads.remove(&id);
                driver.on_backup(now, id, backup::Request::Begin, &self.core, out);
            }
            _ => {}
        }
    }

    fn answer(&mut self, (id, answer): Answered<S>, out: &mut EffectsOf<Self>) {
        let response = match (self.reads.remove(&id), answer) {
            (Some(Read::Query { is_indexed: true, .. }), Ok((index, answer))) => {
                ServiceReply::Answer(index, answer).wrap()
            }
            (_, answer) => answer.map(|(_, answer)| Reply::Answer(answer)).into(),
        };
        out.respond_now(id, response);
    }
}

impl<S: StateMachine> Node for Service<S> {
    const PATTERN: &'static str = Raft::<S>::PATTERN;
    const TRACKS_DISKS: bool = true;
    const CHANGES_MEMBERS: bool = true;

    type Config = Config<S>;
    type Request = Extended<Request<S>, ServiceRequest<S::Query>>;
    type Response = Extended<Response<S>, ServiceReply<S::Command, S::Answer>>;
    type Message = Extended<Message<S::Command>, MachineMessage>;
    type Record = Record<S::Command>;
    type Event = Event;

    fn validate(config: &Config<S>, members: &Members) -> Result<(), InvalidConfig> {
        Raft::validate(config, members)
    }

    fn validate_changed(config: &Config<S>, members: &Members) -> Result<(), InvalidConfig> {
        Raft::validate_changed(config, members)
    }

    fn founders(config: &Config<S>) -> Option<Members> {
        Raft::founders(config)
    }

    fn joining(config: Config<S>) -> Config<S> {
        Raft::joining(config)
    }

    fn settings(config: &Config<S>, members: &Members) -> Settings {
        Raft::settings(config, members)
    }

    fn boot(
        config: &Config<S>,
        boot: Boot<Self::Record>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let (node, now, position) = (boot.id, boot.now, boot.records.len());
        let mut core = Raft::boot_core(config, boot)?;
        if let Some(patience) = out.patience() {
            core.out.set_patience(patience);
        }
        let open = config.machine.durable_opener();
        let driver = open.map(|open| Driver::boot(open, &mut core, now, position == 0)).transpose();
        let driver = driver.map_err(|problem| CorruptRecords { node, position, problem })?;
        out.forward(&mut core.out);
        let (watchers, exports) = (Watchers::default(), backup::Exports::new(Self::PATTERN));
        Ok(Self { core, driver, reads: BTreeMap::new(), watchers, exports })
    }

    fn set_waker(&mut self, waker: Waker) {
        let driver = self.driver.take().map(|driver| driver.spawn(self.core.id, waker));
        self.driver = driver.map(or_stop);
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        match input {
            Input::Request { id, body } => {
                let accepted = match body.into_released() {
                    Ok(request) => self.on_request(now, id, request),
                    Err(request) => self.on_service_request(now, id, request, out),
                };
                accepted.unwrap_or_else(|error| out.respond_now(id, Err(error).into()));
            }
            Input::Message { from, body } => self.on_message(now, from, body, out),
            Input::Timer => self.core.on_input(now, Input::Timer),
            Input::Durable(upto) => self.core.on_input(now, Input::Durable(upto)),
            Input::Ended { node } => self.core.on_input(now, Input::Ended { node }),
        }
        out.forward(&mut self.core.out);
    }

    fn on_receiving(&mut self, now: Now, peer: NodeId, _: &mut EffectsOf<Self>) {
        self.core.receiving(now, peer);
    }

    fn on_members_changed(&mut self, _: Now, members: &Members, _: &mut EffectsOf<Self>) {
        self.core.set_members(members);
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        if let Some(driver) = &mut self.driver {
            for answered in or_stop(driver.collect(now, &mut self.core, out)) {
                self.answer(answered, out);
            }
        }
        self.core.end_batch(now);
        self.continue_reads(now, out);
        self.core.report();
        out.forward(&mut self.core.out);
        if let Some(driver) = &mut self.driver {
            or_stop(driver.advance(now, &mut self.core, out));
        }
        self.watchers.serve(now, &self.core, out);
        self.exports.expire(now);
    }

    fn deadline(&self) -> Option<Timestamp> {
        let machine = self.driver.as_ref().and_then(Driver::deadline);
        [self.core.deadline(), self.watchers.deadline(), machine].into_iter().flatten().min()
    }

    fn standing(&self, now: Now) -> Standing {
        self.core.standing(now)
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let mut gauges = self.core.gauges();
        gauges.extend(self.driver.iter().flat_map(|driver| driver.gauges(&self.core)));
        gauges
    }

    fn problem(&self) -> Option<String> {
        self.driver.as_ref().and_then(Driver::problem).or_else(|| self.core.problem())
    }

    fn message_size(message: &Self::Message) -> usize {
        message.as_released().map_or_else(MachineMessage::size, Raft::<S>::message_size)
    }

    fn message_max(config: &Config<S>) -> usize {
        config.message_max()
    }

    fn handover_request() -> Option<(Self::Request, Duration)> {
        Raft::<S>::handover_request().map(|(request, timeout)| (request.into(), timeout))
    }

    fn access(request: &Self::Request) -> Access {
        match request.as_released() {
            Ok(request) => Raft::access(request),
            Err(
                ServiceRequest::Watch(_)
                | ServiceRequest::ReadIndexed(_)
                | ServiceRequest::TimedRead { .. },
            ) => Access::Read,
            Err(ServiceRequest::Backup(_)) => Access::Admin,
        }
    }

    fn redirect(response: &Self::Response) -> Option<Redirect> {
        Raft::redirect(response.as_released().ok()?)
    }
}

impl<S: StateMachine> backup::Source for Service<S> {
    fn backup_request(request: backup::Request) -> Self::Request {
        Extended::Extension(ServiceRequest::Backup(request))
    }

    fn backup_reply(response: Self::Response) -> Result<backup::Reply, backup::Error> {
        match response.into_released() {
            Err(ServiceReply::Backup(reply)) => Ok(reply),
            Ok(Err(error)) => Err(backup::Error::Refused(error.to_string())),
            _ => Err(backup::Error::Refused("the node sent an unexpected reply".to_owned())),
        }
    }

    #[cfg(feature = "mutants")]
    fn plant_backup_bug(&mut self, bug: backup::Bug) {
        self.exports.plant_bug(bug);
    }
}

/// Stops the node if its machine has failed.
fn or_stop<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|why| fail_node(why))
}
