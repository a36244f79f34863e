//! A node whose voters can change while the cluster runs. `change` has the protocol and its safety argument.

mod change;
pub(crate) mod inner;
pub(crate) mod protocol;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{
    Access, Boot, CATCHING_UP, CorruptRecords, Effect, Effects, EffectsOf, Extended, Gate, Input,
    InputOf, InvalidConfig, Members, Node, NodeId, Now, Redirect, Settings, Standing, Timestamp,
};

use crate::config::Config;
use crate::message::{Event, Message, Record, Request, Response};
use crate::mutants::Bug;
use crate::node::Bully;
use inner::Inner;
use protocol::{VoterMessage, VoterRecord, VoterReply, VoterRequest, VoterSet};

/// A [`Bully`] or [`Elector`](crate::Elector) node whose voters can change while the cluster runs.
///
/// The member list only determines which nodes this node can address. A [`VoterRequest`] adds or removes one voter, and
/// the leader keeps its epoch unless it is removed itself. The node requires guarded mode.
///
/// Until the first change, the node writes the messages and records of `N`, so it can replace such a node in a rolling
/// restart. **Replace all nodes before the first change.** The node serves the clients of `N` over the network.
#[derive(Clone, Debug)]
pub struct Reconfigurable<N = Bully> {
    inner: N,
    initial: Option<Members>,
    /// The newest known set that a leader has written. It takes precedence over `initial`.
    written: Option<VoterSet>,
    /// The last promise that the inner node has persisted.
    promise: Option<Record>,
    /// The time of each node's last acknowledgement.
    acknowledged: BTreeMap<NodeId, Timestamp>,
    /// The time by which every lease from before this node's last change has expired.
    next_change_at: Timestamp,
    requests: Option<change::Requests>,
}

/// The configuration of a [`Reconfigurable`] node.
#[derive(Clone, Debug)]
pub struct ReconfigurableConfig {
    config: Config,
    initial: Option<Members>,
}

impl ReconfigurableConfig {
    /// Creates the configuration of a node that knows the cluster's `initial` voters. All such nodes must name the same
    /// voters at every start, until they have stored a change.
    pub fn new(config: Config, initial: Members) -> Self {
        Self { config, initial: Some(initial) }
    }

    /// Creates the configuration of a node that learns the voters from the next change.
    pub fn joining(config: Config) -> Self {
        Self { config, initial: None }
    }

    /// Returns the settings of the election.
    pub fn election(&self) -> &Config {
        &self.config
    }
}

impl<N: Inner> Reconfigurable<N> {
    /// Returns the state of the election.
    pub fn core(&self) -> &Bully {
        self.inner.core()
    }

    /// Returns this node's view of the voters, or `None` if the node has not learned them yet.
    pub fn voters(&self) -> Option<&Members> {
        self.written.as_ref().map(|it| &it.nodes).or(self.initial.as_ref())
    }

    /// Returns the request for the inner node, or the request that this node serves itself.
    fn split(request: <Self as Node>::Request) -> Result<N::Request, VoterRequest> {
        request.into_released().map(N::request).or_else(|it| it.into_released().map(N::own_request))
    }
}

impl<N: Inner> Node for Reconfigurable<N> {
    const PATTERN: &'static str = N::PATTERN;
    const CHANGES_MEMBERS: bool = true;

    type Config = ReconfigurableConfig;
    type Request = Extended<Request, Extended<N::OwnRequest, VoterRequest>>;
    type Response = Extended<Response, Extended<N::OwnReply, VoterReply>>;
    type Message = Extended<Message, VoterMessage>;
    type Record = Extended<Record, VoterRecord>;
    type Event = Event;

    fn validate(config: &Self::Config, members: &Members) -> Result<(), InvalidConfig> {
        if !config.config.is_guarded() {
            let expected = "Guarded, because only that mode has voters";
            return Err(InvalidConfig::new("mode", "Textbook", expected));
        }
        N::validate(&config.config, members)
    }

    fn validate_changed(config: &Self::Config, members: &Members) -> Result<(), InvalidConfig> {
        // The priorities may name nodes that have left.
        let config = config.config.clone().with_priorities([]);
        Self::validate(&ReconfigurableConfig::joining(config), members)
    }

    fn settings(config: &Self::Config, _members: &Members) -> Settings {
        match &config.initial {
            Some(initial) => N::settings(&config.config, initial),
            None => config.config.settings(),
        }
    }

    fn configured_voters(config: &Self::Config, _members: &Members) -> Option<Members> {
        config.initial.clone()
    }

    fn has_stored_voters(&self) -> bool {
        self.written.is_some()
    }

    fn joining(config: Self::Config) -> Self::Config {
        ReconfigurableConfig::joining(config.config)
    }

    fn boot(
        ReconfigurableConfig { config, initial }: &Self::Config,
        Boot { id, members, now, seed, records }: Boot<Self::Record>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let (mut written, mut promises) = (None, Vec::new());
        for record in records {
            match record.into_released() {
                Ok(promise) => promises.push(promise),
                Err(VoterRecord { voters, promise }) => {
                    written = (!config.planted().has(Bug::ForgetsVoters)).then_some(voters);
                    promises.extend(promise.filter(|it| promises.last() != Some(it)));
                }
            }
        }
        let (promise, mut effects) = (promises.last().copied(), Effects::new());
        let boot = Boot { id, members, now, seed, records: promises };
        let mut node = Self {
            inner: N::boot(config, boot, &mut effects)?,
            initial: initial.clone(),
            written,
            promise,
            acknowledged: BTreeMap::new(),
            next_change_at: Timestamp::ZERO,
            requests: None,
        };
        node.forward(effects, out, N::split);
        let (voters, stamp) = (node.voters().cloned(), node.stamp());
        node.inner.core_mut().note_epoch(stamp.epoch);
        node.step_core(out, |core, out| core.set_voters(voters.as_ref(), now.monotonic, out));
        Ok(node)
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        let input = match input {
            Input::Request { id, body } => match Self::split(body) {
                Ok(body) => Input::Request { id, body },
                Err(request) => {
                    return match self.on_request(request, now, out) {
                        Ok(it) => out.respond(id, Extended::Extension(Extended::Extension(it))),
                        Err(error) => out.respond_now(id, Err(error).into()),
                    };
                }
            },
            Input::Message { from, body } => {
                let parts = match body.into_released() {
                    Ok(message) => (None, Some(message)),
                    Err(VoterMessage { voters, message }) => (Some(voters), message),
                };
                return self.receive(from, parts, now, out);
            }
            Input::Timer => Input::Timer,
            Input::Durable(count) => Input::Durable(count),
            Input::Ended { node } => Input::Ended { node },
        };
        self.step(out, |node, out| node.handle(now, input, out));
    }

    fn on_disk_replaced(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.step(out, |node, out| node.on_disk_replaced(now, out));
    }

    fn on_members_changed(&mut self, now: Now, members: &Members, out: &mut EffectsOf<Self>) {
        self.acknowledged.retain(|&node, _| members.contains(node));
        self.inner.core_mut().set_listed(members, now.monotonic);
        if self.voters().is_none() {
            self.step_core(out, |core, out| core.set_voters(None, now.monotonic, out));
        }
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.step(out, |node, out| node.flush(now, out));
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.inner.deadline()
    }

    fn standing(&self, now: Now) -> Standing {
        self.inner.standing(now)
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let mut gauges = self.inner.gauges();
        gauges.push((CATCHING_UP, u64::from(self.voters().is_none())));
        gauges
    }

    fn problem(&self) -> Option<String> {
        let own = match self.voters() {
            Some(voters) if voters.contains(self.core().id()) => None,
            // Until the first change, only the configuration records the voters.
            None if self.promise.is_some() => Some(
                "it is not a voter, because it does not know the initial voters: if it is one of them, start it \
                 with `--nodes` and without `--join`, and otherwise run `members add`",
            ),
            _ => Some("it is not a voter"),
        };
        self.inner.problem().or_else(|| own.map(str::to_owned))
    }

    fn handover_request() -> Option<(Self::Request, Duration)> {
        Bully::handover_request().map(|(request, timeout)| (request.into(), timeout))
    }

    fn access(request: &Self::Request) -> Access {
        match Self::split(request.clone()) {
            Ok(request) => N::access(&request),
            Err(VoterRequest::Show) => Access::Read,
            Err(VoterRequest::Add(_) | VoterRequest::Remove(_)) => Access::Admin,
        }
    }

    fn redirect(response: &Self::Response) -> Option<Redirect> {
        let Extended::Released(response) = response else { return None };
        Bully::redirect(response)
    }
}

// Running the inner node.
impl<N: Inner> Reconfigurable<N> {
    fn step(&mut self, out: &mut EffectsOf<Self>, step: impl FnOnce(&mut N, &mut EffectsOf<N>)) {
        let mut effects = Effects::starting_at(out.persisted());
        step(&mut self.inner, &mut effects);
        self.forward(effects, out, N::split);
    }

    fn step_core(
        &mut self,
        out: &mut EffectsOf<Self>,
        step: impl FnOnce(&mut Bully, &mut EffectsOf<Bully>),
    ) {
        let mut effects = Effects::starting_at(out.persisted());
        step(self.inner.core_mut(), &mut effects);
        self.forward(effects, out, Ok);
    }

    /// Appends `effects` to `out` in order, and attaches the voters to each message and record.
    fn forward<P>(
        &mut self,
        mut effects: Effects<Message, Record, P, Event>,
        out: &mut EffectsOf<Self>,
        split: impl Fn(P) -> Result<Response, N::OwnReply>,
    ) {
        for effect in effects.drain() {
            match effect {
                Effect::Persist(promise) => {
                    self.promise = Some(promise);
                    self.persist(out);
                }
                // Every message is gated, because the set that it carries must be durable.
                Effect::Send { to, message, .. } => match self.written.clone() {
                    Some(voters) => {
                        let message = VoterMessage { voters, message: Some(message) };
                        out.send(to, Extended::Extension(message));
                    }
                    None => out.send(to, message.into()),
                },
                Effect::Respond { request, response, gate } => {
                    let own = |reply| Extended::Extension(Extended::Released(reply));
                    let response = split(response).map_or_else(own, Extended::Released);
                    match gate {
                        Gate::Durable => out.respond(request, response),
                        Gate::Open => out.respond_now(request, response),
                    }
                }
                Effect::Emit(event) => out.emit(event),
                Effect::Forget { before } => out.forget(before),
            }
        }
    }

    /// Writes the whole persistent state as one record, because compaction keeps only the last record.
    fn persist(&self, out: &mut EffectsOf<Self>) {
        if let Some(voters) = self.written.clone() {
            out.persist(Extended::Extension(VoterRecord { voters, promise: self.promise }));
        } else if let Some(promise) = self.promise {
            out.persist(promise.into());
        }
    }
}
