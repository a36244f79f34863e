//! A fixture that drives a single node manually and inspects its messages.

use std::time::Duration;

use bully::{Bully, Config, Message, Record, Request, Round, View};
use cluster::{
    Boot, CorruptRecords, Effect, EffectOf, EffectsOf, Epoch, Input, Members, Node, NodeId, Now,
    RequestId, Role, Timestamp, WallTime,
};

use crate::support::n;

pub(crate) const START: Timestamp = Timestamp::from_millis(1_000);

pub(crate) fn e(number: u64) -> Epoch {
    Epoch::new(number)
}

pub(crate) fn r(number: u64) -> Round {
    Round::new(number)
}

/// A node whose inputs, clock and disk are controlled by the test.
pub(crate) struct Solo {
    pub(crate) node: Bully,
    pub(crate) now: Timestamp,
    pub(crate) out: EffectsOf<Bully>,
    pub(crate) disk: Vec<Record>,
}

impl Solo {
    /// Boots node `id` of `nodes` in guarded mode, with an empty disk.
    pub(crate) fn guarded(id: u32, nodes: usize) -> Self {
        Self::boot(&Config::default(), id, nodes, &[])
    }

    pub(crate) fn boot(config: &Config, id: u32, nodes: usize, disk: &[Record]) -> Self {
        Self::try_boot(config, id, nodes, disk).unwrap()
    }

    pub(crate) fn try_boot(
        config: &Config,
        id: u32,
        nodes: usize,
        disk: &[Record],
    ) -> Result<Self, CorruptRecords> {
        let mut out = EffectsOf::<Bully>::new();
        let boot = Boot {
            id: n(id),
            members: Members::first(nodes).unwrap(),
            now: now(START),
            seed: 7,
            records: disk.to_vec(),
        };
        let node = Bully::boot(config, boot, &mut out)?;
        Ok(Self { node, now: START, out, disk: disk.to_vec() })
    }

    pub(crate) fn turn(&mut self, input: Input<Message, Request>) -> Vec<EffectOf<Bully>> {
        self.node.handle(now(self.now), input, &mut self.out);
        self.node.flush(now(self.now), &mut self.out);
        let effects: Vec<_> = self.out.drain().collect();
        for effect in &effects {
            if let Effect::Persist(record) = effect {
                self.disk.push(*record);
            }
        }
        effects
    }

    pub(crate) fn hear(&mut self, from: u32, body: Message) -> Vec<EffectOf<Bully>> {
        self.turn(Input::Message { from: n(from), body })
    }

    /// Delivers a message and returns the messages that the node sends in response.
    pub(crate) fn replies(&mut self, from: u32, body: Message) -> Vec<Message> {
        sent(&self.hear(from, body)).into_iter().map(|(_, message)| message).collect()
    }

    pub(crate) fn wait(&mut self, span: Duration) -> Vec<EffectOf<Bully>> {
        self.now += span;
        self.turn(Input::Timer)
    }

    pub(crate) fn sync(&mut self) -> Vec<EffectOf<Bully>> {
        let persisted = self.out.persisted();
        self.turn(Input::Durable(persisted))
    }

    pub(crate) fn ask(&mut self, body: Request) -> bully::Response {
        let id = RequestId::new(0, 1);
        let effects = self.turn(Input::Request { id, body });
        let answers = effects.into_iter().find_map(|effect| match effect {
            Effect::Respond { response, .. } => Some(response),
            _ => None,
        });
        answers.expect("an immediate response")
    }

    pub(crate) fn gauge(&self, name: &str) -> u64 {
        self.node.gauges().into_iter().find(|(known, _)| *known == name).unwrap().1
    }

    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        self.node.standing(now(self.now)).leader
    }

    pub(crate) fn acts(&self) -> bool {
        self.node.standing(now(self.now)).role == Role::Leader
    }

    /// Returns n3 of a three-node cluster in guarded mode, elected with the vote of n2.
    pub(crate) fn leader() -> Self {
        let mut solo = Self::guarded(3, 3);
        let round = canvass(&solo.turn(Input::Timer));
        let balloting = solo.hear(2, Message::Canvassed { epoch: e(0), round, view: View::Free });
        let (epoch, round) = ballot(&balloting).unwrap();
        solo.sync();
        solo.hear(2, Message::Grant { epoch, round });
        assert!(solo.acts());
        solo
    }
}

pub(crate) fn now(monotonic: Timestamp) -> Now {
    Now { monotonic, wall: WallTime::from_nanos(0) }
}

pub(crate) fn sent(effects: &[EffectOf<Bully>]) -> Vec<(NodeId, Message)> {
    let send = |effect: &EffectOf<Bully>| match effect {
        Effect::Send { to, message, .. } => Some((*to, *message)),
        _ => None,
    };
    effects.iter().filter_map(send).collect()
}

/// Returns the round of the first message in `effects`, which must be a pre-vote request.
pub(crate) fn canvass(effects: &[EffectOf<Bully>]) -> Round {
    let Message::Canvass { round, .. } = sent(effects)[0].1 else { panic!("{effects:?}") };
    round
}

pub(crate) fn ballot(effects: &[EffectOf<Bully>]) -> Option<(Epoch, Round)> {
    sent(effects).into_iter().find_map(|(_, message)| match message {
        Message::Ballot { epoch, round, .. } => Some((epoch, round)),
        _ => None,
    })
}

pub(crate) fn heartbeat(effects: &[EffectOf<Bully>]) -> Option<Round> {
    sent(effects).into_iter().find_map(|(_, message)| match message {
        Message::Heartbeat { round, .. } => Some(round),
        _ => None,
    })
}
