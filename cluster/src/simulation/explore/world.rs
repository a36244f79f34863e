//! The state space formed by all schedules of a cluster.

mod choosing;
mod opening;

use std::sync::Arc;

use crate::{Input, NodeId, Timestamp};

use super::boxed_property::BoxedProperty;
use super::host::{Host, Said, request_id};
use super::property::{Ended, Happened, Step, View};
use super::search::{Broken, Space};
use super::step_cache::{Envelope, HostStep, StepCache, StepKey};
use super::{Clocks, Disk, Explorable, Links, Model};
use crate::contract::fingerprint::{Fingerprint, Frame, Naming, salted};

/// The state space of a model. Each path is checked by its own copy of `property`.
pub(super) struct World<'a, N: Explorable> {
    model: &'a Model<N>,
    property: BoxedProperty<'a, N>,
    namings: Vec<Naming>,
    steps: StepCache<N>,
}

/// A message in flight, with its age in ticks.
type InFlight<N> = (Arc<Envelope<N>>, u8);

/// The remaining budget for each kind of bounded event.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Left {
    firings: u8,
    crashes: u8,
    wipes: u8,
    losses: u8,
    duplicates: u8,
}

/// The global state of the cluster.
#[derive(Clone)]
pub(super) struct State<'a, N: Explorable> {
    hosts: Vec<Arc<Host<N>>>,
    /// The messages in flight, in send order.
    flight: Vec<InFlight<N>>,
    /// The shared time, if clocks are synchronized.
    now: Timestamp,
    ticks: u8,
    /// A bit set of the submitted requests. `ended` is the bit set of the completed requests.
    asked: u32,
    ended: u32,
    left: Left,
    property: BoxedProperty<'a, N>,
}

/// A transition. Hosts, requests and messages are identified by their index in `hosts`, the script and `flight`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Choice {
    Deliver(usize),
    /// Delivers a copy of the message and leaves the original in flight.
    Duplicate(usize),
    Lose(usize),
    Sync(usize),
    Fire(usize),
    Ask {
        request: usize,
        host: usize,
    },
    /// Crashes the host. The first `lucky` unsynced records survive.
    Crash {
        host: usize,
        lucky: usize,
    },
    /// Crashes the host and erases its disk.
    Wipe(usize),
    Restart(usize),
    Tick,
}

/// The outputs of a step, other than the successor state.
struct Outcome<N: Explorable> {
    step: Step,
    /// The transition of the affected host, if any.
    turn: Option<Arc<HostStep<N>>>,
}

impl<'a, N: Explorable> World<'a, N> {
    pub(super) fn new(
        model: &'a Model<N>,
        property: BoxedProperty<'a, N>,
        steps: StepCache<N>,
    ) -> Self {
        let namings = if model.is_symmetric() {
            Naming::all(&model.members)
        } else {
            vec![Naming::plain(&model.members)]
        };
        Self { model, property, namings, steps }
    }

    fn id(&self, place: usize) -> NodeId {
        self.model.members.as_slice()[place]
    }

    fn is_timed(&self) -> bool {
        matches!(self.model.bounds.clocks, Clocks::Alike { .. })
    }

    /// Returns `true` if the per-node limit on timer firings can apply, which makes each node's count part of the
    /// state.
    fn counts_firings(&self) -> bool {
        match self.model.bounds.clocks {
            Clocks::Free { firings, firings_each } => firings_each < firings,
            Clocks::Alike { .. } => false,
        }
    }

    fn disk(&self) -> Disk {
        self.model.bounds.disk
    }

    fn seal(&self, mut host: Host<N>) -> Arc<Host<N>> {
        host.seal(&self.namings, self.is_timed(), self.counts_firings());
        Arc::new(host)
    }

    fn envelope(&self, from: usize, to: usize, body: N::Message) -> Arc<Envelope<N>> {
        let prints = self.namings.iter().map(|naming| {
            let frame = plain(naming);
            Fingerprint::of(|into| {
                use std::hash::Hasher;
                into.write_u32(naming.place(from));
                into.write_u32(naming.place(to));
                N::fingerprint_message(&body, &frame, into);
            })
        });
        let prints = prints.collect();
        Arc::new(Envelope { from, to, body, prints })
    }

    fn view<'s>(&self, state: &'s State<'a, N>) -> View<'s, N> {
        View { hosts: &state.hosts, flying: state.flight.len(), ticks: state.ticks }
    }
}

/// Returns a frame for values that do not depend on a clock.
fn plain(naming: &Naming) -> Frame<'_> {
    Frame { now: Timestamp::ZERO, written: Default::default(), timed: false, naming }
}

// Stepping.
impl<'a, N: Explorable> World<'a, N> {
    /// Executes `choice` without checking any property.
    fn step(
        &self,
        state: &State<'a, N>,
        choice: Choice,
    ) -> Result<(State<'a, N>, Outcome<N>), Broken> {
        let mut next = state.clone();
        let (step, acts) = match choice {
            Choice::Deliver(place) => {
                let (envelope, _) = next.flight.remove(place);
                (self.step_of(&envelope), Some(self.receive(state, &envelope)?))
            }
            Choice::Duplicate(place) => {
                let (envelope, _) = &state.flight[place];
                next.left.duplicates -= 1;
                (self.step_of(envelope), Some(self.receive(state, envelope)?))
            }
            Choice::Lose(place) => {
                let (envelope, _) = next.flight.remove(place);
                next.left.losses -= 1;
                let (from, to) = (self.id(envelope.from), self.id(envelope.to));
                (Step::Lost { from, to }, None)
            }
            Choice::Sync(place) => (Step::Synced(self.id(place)), Some(self.sync(state, place)?)),
            Choice::Fire(place) => {
                if !self.is_timed() {
                    next.left.firings -= 1;
                }
                (Step::Fired(self.id(place)), Some(self.fire(state, place)?))
            }
            Choice::Ask { request, host } => {
                next.asked |= 1 << request;
                let node = self.id(host);
                (Step::Asked { request, node }, Some(self.ask(state, request, host)?))
            }
            Choice::Crash { host, lucky } => {
                next.left.crashes -= 1;
                (Step::Crashed(self.id(host)), Some(self.crash(state, host, lucky)?))
            }
            Choice::Wipe(place) => {
                next.left.wipes -= 1;
                (Step::Wiped(self.id(place)), Some(self.wipe(state, place)?))
            }
            Choice::Restart(place) => {
                (Step::Restarted(self.id(place)), Some(self.restart(state, place)?))
            }
            Choice::Tick => {
                self.tick(&mut next);
                (Step::Ticked, None)
            }
        };
        let turn = acts.map(|(place, turn)| {
            next.hosts[place] = Arc::clone(&turn.host);
            // Messages beyond the in-flight limit are lost.
            let room = self.model.bounds.flight.saturating_sub(next.flight.len());
            let sent = turn.sent.iter().take(room);
            next.flight.extend(sent.map(|envelope| (Arc::clone(envelope), 0)));
            for (request, _) in &turn.ended {
                next.ended |= 1 << request;
            }
            turn
        });
        Ok((next, Outcome { step, turn }))
    }

    fn step_of(&self, envelope: &Envelope<N>) -> Step {
        Step::Delivered { from: self.id(envelope.from), to: self.id(envelope.to) }
    }

    /// Applies `act` to the host at index `place`, or reuses the cached result. `input` identifies the action in the
    /// cache key.
    fn turn(
        &self,
        state: &State<'a, N>,
        place: usize,
        input: u128,
        act: &Action<'_, N>,
    ) -> Result<Acted<N>, Broken> {
        let before = &state.hosts[place];
        // Hosts with equal fingerprints may be at different times. With synchronized clocks, they must not share a
        // cache entry.
        let time = if self.is_timed() { state.now.as_nanos() } else { 0 };
        let key = StepKey::new(before.prints[0], salted(input, time));
        let turn = self.steps.of(key, || {
            let (mut host, mut said) = ((**before).clone(), Said::nothing());
            let lost = act(&mut host, &mut said)?;
            let sent = said.sent.into_iter().filter_map(|(to, body)| {
                let to = self.model.members.index_of(to)?;
                Some(self.envelope(place, to, body))
            });
            let sent = sent.collect();
            let answered = said.answered.into_iter();
            let lost = (0..u32::BITS as usize).filter(|at| lost & 1 << at != 0);
            let ended = answered
                .map(|(request, response)| (request, Ended::Answered(response)))
                .chain(lost.map(|request| (request, Ended::Lost)));
            let (ended, events) = (ended.collect(), said.events);
            Ok(HostStep { host: self.seal(host), sent, ended, events })
        })?;
        Ok((place, turn))
    }

    fn receive(&self, state: &State<'a, N>, envelope: &Envelope<N>) -> Result<Acted<N>, Broken> {
        self.turn(state, envelope.to, envelope.prints[0], &|host, said| {
            let (from, body) = (self.id(envelope.from), envelope.body.clone());
            host.take(Input::Message { from, body }, self.disk(), said);
            Ok(0)
        })
    }

    fn sync(&self, state: &State<'a, N>, place: usize) -> Result<Acted<N>, Broken> {
        self.turn(state, place, named(1, 0), &|host, said| {
            host.sync(self.disk(), said);
            Ok(0)
        })
    }

    fn fire(&self, state: &State<'a, N>, place: usize) -> Result<Acted<N>, Broken> {
        self.turn(state, place, named(2, 0), &|host, said| {
            host.fire(self.disk(), said);
            if self.counts_firings() {
                host.fired = host.fired.saturating_add(1);
            }
            Ok(0)
        })
    }

    fn ask(&self, state: &State<'a, N>, request: usize, at: usize) -> Result<Acted<N>, Broken> {
        self.turn(state, at, named(3, request), &|host, said| {
            host.asked |= 1 << request;
            let body = self.model.script[request].request.clone();
            host.take(Input::Request { id: request_id(request), body }, self.disk(), said);
            Ok(0)
        })
    }

    fn crash(&self, state: &State<'a, N>, at: usize, lucky: usize) -> Result<Acted<N>, Broken> {
        self.turn(state, at, named(4, lucky), &|host, _| Ok(host.crash(lucky)))
    }

    fn wipe(&self, state: &State<'a, N>, place: usize) -> Result<Acted<N>, Broken> {
        self.turn(state, place, named(6, 0), &|host, _| Ok(host.wipe()))
    }

    fn restart(&self, state: &State<'a, N>, place: usize) -> Result<Acted<N>, Broken> {
        self.turn(state, place, named(5, 0), &|host, said| {
            let now = self.is_timed().then_some(state.now);
            let (config, members) = (&self.model.config, &self.model.members);
            host.boot(config, members, now, self.disk(), said)?;
            Ok(0)
        })
    }

    /// Advances time to the next timer deadline.
    fn tick(&self, state: &mut State<'a, N>) {
        let next = state.hosts.iter().filter_map(|host| host.deadline()).min();
        self.advance(state, next.expect("checked by the choice"));
        state.ticks += 1;
        let delay_max = self.delay_max();
        if delay_max == u8::MAX {
            return;
        }
        let State { flight, hosts, .. } = state;
        // Drop the messages to crashed nodes, which could not be delivered within the delay bound.
        flight.retain(|(envelope, _)| hosts[envelope.to].node().is_some());
        for (_, age) in flight {
            *age = age.saturating_add(1).min(delay_max);
        }
    }

    /// Advances all clocks to `at`, unless they are already past that time.
    fn advance(&self, state: &mut State<'a, N>, at: Timestamp) {
        state.now = state.now.max(at);
        for place in 0..state.hosts.len() {
            let mut host = (*state.hosts[place]).clone();
            host.now = state.now;
            state.hosts[place] = self.seal(host);
        }
    }

    /// Returns the maximum number of ticks that a message may stay in flight.
    fn delay_max(&self) -> u8 {
        match self.model.bounds.clocks {
            Clocks::Free { .. } => u8::MAX,
            Clocks::Alike { delay_max, .. } => delay_max,
        }
    }

    /// Checks the property against the result of a step.
    fn judge(&self, state: &mut State<'a, N>, outcome: &Outcome<N>) -> Result<(), Broken> {
        let (ended, events) = match &outcome.turn {
            Some(turn) => (turn.ended.as_slice(), turn.events.as_slice()),
            None => (&[][..], &[][..]),
        };
        let happened = Happened { step: outcome.step, ended, events };
        let view = View { hosts: &state.hosts, flying: state.flight.len(), ticks: state.ticks };
        state.property.observe(&view, &happened)
    }
}

/// Changes a host, and returns the bit set of the requests that the host lost.
type Action<'f, N> = dyn Fn(&mut Host<N>, &mut Said<N>) -> Result<u32, Broken> + 'f;

/// The index of the host that acted, and its transition.
type Acted<N> = (usize, Arc<HostStep<N>>);

/// Returns the cache key component for an input that is not a message.
fn named(kind: u64, detail: usize) -> u128 {
    salted(u128::from(kind), detail as u64 + 1)
}

impl<'a, N: Explorable> Space for World<'a, N> {
    type State = State<'a, N>;
    type Choice = Choice;

    fn start(&self) -> Result<State<'a, N>, Broken> {
        let bounds = &self.model.bounds;
        let firings = match bounds.clocks {
            Clocks::Free { firings, .. } => firings,
            Clocks::Alike { .. } => 0,
        };
        let now = Timestamp::from_millis(1_000_000);
        let mut state = State {
            hosts: self.model.members.iter().map(|id| self.seal(Host::new(id))).collect(),
            flight: Vec::new(),
            now,
            ticks: 0,
            asked: 0,
            ended: 0,
            left: Left {
                firings: u8::MAX,
                crashes: u8::MAX,
                wipes: u8::MAX,
                losses: u8::MAX,
                duplicates: u8::MAX,
            },
            property: self.property.clone(),
        };
        for place in 0..state.hosts.len() {
            (state, _) = self.step(&state, Choice::Restart(place))?;
            while state.hosts[place].unsynced() > 0 {
                (state, _) = self.step(&state, Choice::Sync(place))?;
            }
        }
        self.judge(&mut state, &Outcome { step: Step::Start, turn: None })?;
        for step in &self.model.opening {
            self.perform_step(&mut state, *step)?;
        }
        state.left = Left {
            firings,
            crashes: bounds.crashes,
            wipes: bounds.wipes,
            losses: bounds.losses,
            duplicates: bounds.duplicates,
        };
        state.ticks = 0;
        for place in 0..state.hosts.len() {
            let mut host = (*state.hosts[place]).clone();
            host.fired = 0;
            state.hosts[place] = self.seal(host);
        }
        Ok(state)
    }

    fn choices(&self, state: &State<'a, N>) -> Vec<Choice> {
        let mut choices = Vec::with_capacity(32);
        let arriving = self.arriving(state);
        let is_up = |&place: &usize| state.hosts[state.flight[place].0.to].node().is_some();
        choices.extend(arriving.iter().copied().filter(is_up).map(Choice::Deliver));
        let unsynced = state.hosts.iter().enumerate().filter(|(_, host)| host.unsynced() > 0);
        let running = unsynced.filter(|(_, host)| host.node().is_some());
        choices.extend(running.map(|(place, _)| Choice::Sync(place)));
        self.fire_choices(state, &mut choices);
        for request in (0..self.model.script.len()).filter(|&it| self.may_ask(state, it)) {
            let at = self.model.script[request].at;
            for (place, host) in state.hosts.iter().enumerate() {
                if host.node().is_some() && at.is_none_or(|node| node == host.id) {
                    choices.push(Choice::Ask { request, host: place });
                }
            }
        }
        self.fault_choices(state, &arriving, &mut choices);
        choices
    }

    fn take(&self, state: &State<'a, N>, choice: &Choice) -> Result<State<'a, N>, Broken> {
        let (mut next, outcome) = self.step(state, *choice)?;
        self.judge(&mut next, &outcome)?;
        Ok(next)
    }

    fn fingerprint(&self, state: &State<'a, N>) -> u128 {
        let prints = self.namings.iter().enumerate().map(|(number, naming)| {
            let rest = Fingerprint::of(|into| {
                use std::hash::Hash;
                (state.left, state.ticks, state.asked, state.ended).hash(into);
                state.property.fingerprint(&plain(naming), into);
            });
            let hosts = state.hosts.iter().map(|host| host.prints[number]);
            // Use a sum, because the order of hosts and messages is irrelevant. Each term is already a well-distributed
            // hash that includes the identity of its host or link.
            let sum = hosts.fold(rest, u128::wrapping_add);
            let flight = state.flight.iter().enumerate().map(|(place, (envelope, age))| {
                let before = match self.model.bounds.links {
                    Links::Unordered => 0,
                    Links::Ordered => place_on_link(&state.flight[..place], envelope),
                };
                salted(envelope.prints[number], u64::from(*age) << 32 | before as u64)
            });
            flight.fold(sum, u128::wrapping_add)
        });
        prints.min().expect("at least the plain naming")
    }

    fn end(&self, state: &State<'a, N>) -> Result<(), Broken> {
        state.property.end(&self.view(state))
    }

    fn describe(&self, state: &State<'a, N>, choice: &Choice) -> String {
        let envelope = |place: usize| {
            let (envelope, _) = &state.flight[place];
            let (from, to) = (self.id(envelope.from), self.id(envelope.to));
            format!("{to} ← {from}: {:?}", envelope.body)
        };
        let mut text = match *choice {
            Choice::Deliver(place) => envelope(place),
            Choice::Duplicate(place) => format!("{} (and a copy is under way)", envelope(place)),
            Choice::Lose(place) => format!("lost: {}", envelope(place)),
            Choice::Sync(place) => format!("{}'s disk syncs", self.id(place)),
            Choice::Fire(place) => format!("{} times out", self.id(place)),
            Choice::Ask { request, host } => {
                let body = &self.model.script[request].request;
                format!("client asks {}: {body:?} (r{request})", self.id(host))
            }
            Choice::Crash { host, lucky } => {
                let unsynced = state.hosts[host].unsynced();
                match unsynced {
                    0 => format!("{} crashes", self.id(host)),
                    _ => format!(
                        "{} crashes; of {unsynced} records not synced, {lucky} survive",
                        self.id(host)
                    ),
                }
            }
            Choice::Wipe(place) => format!("{} loses its disk", self.id(place)),
            Choice::Restart(place) => format!("{} restarts", self.id(place)),
            Choice::Tick => "time passes".to_owned(),
        };
        let Ok((next, outcome)) = self.step(state, *choice) else { return text };
        if *choice == Choice::Tick {
            text += &format!(": {:?}", next.now.since(state.now));
        }
        let Some(turn) = outcome.turn else { return text };
        for (node, event) in &turn.events {
            text += &format!("; {node}: {event:?}");
        }
        for (request, ended) in &turn.ended {
            text += &match ended {
                Ended::Answered(response) => format!("; r{request} is answered {response:?}"),
                Ended::Lost => format!("; r{request} is never answered"),
            };
        }
        text
    }
}

/// Returns the number of messages that were sent before `envelope` on the same link.
fn place_on_link<N: Explorable>(before: &[InFlight<N>], envelope: &Envelope<N>) -> usize {
    before
        .iter()
        .filter(|(other, _)| (other.from, other.to) == (envelope.from, envelope.to))
        .count()
}
