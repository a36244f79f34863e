//! Tests of `Elector` nodes with simulated candidates.

use std::collections::BTreeMap;
use std::time::Duration;

use bully::{CANDIDATES_MAX, CandidateReply, CandidateRequest, Config, Elector, Request};
use cluster::sim::{Options, Sim};
use cluster::{
    Cluster, Epoch, Extended, Fault, LinkFault, Members, Node, NodeId, RequestId, Rng, Timestamp,
};

use crate::support::{TIMEOUT, any_fault, any_options, millis, n, ns};

const TICK: Duration = Duration::from_millis(10);

/// A candidate with the slowest allowed clock, which works until it resigns or its lease expires.
struct Worker {
    node: NodeId,
    term: Option<(Epoch, Timestamp)>,
    is_silent: bool,
}

/// A cluster with workers. Panics if terms overlap or if their epochs do not increase.
struct Service {
    sim: Sim<Elector>,
    /// The workers by ticket.
    workers: BTreeMap<u64, Worker>,
    pending: BTreeMap<RequestId, (u64, Timestamp)>,
    tickets: u64,
    epochs: Vec<Epoch>,
    seed: u64,
}

impl Service {
    fn new(config: Config, seed: u64) -> Self {
        let sim = Sim::new(config, Members::first(3).unwrap(), Options::seeded(seed)).unwrap();
        let (workers, pending, epochs) = Default::default();
        Self { sim, workers, pending, tickets: 0, epochs, seed }
    }

    /// Returns a cluster in which ticket 1 leads at `n3`, and ticket 2 waits at `n2`.
    fn with_successor(seed: u64) -> Self {
        let mut service = Self::new(Config::default(), seed);
        service.add(n(3));
        service.add(n(2));
        service.pass(TIMEOUT * 3);
        assert_eq!(service.leader(), Some(1));
        service
    }

    fn add(&mut self, node: NodeId) {
        self.tickets += 1;
        self.workers.insert(self.tickets, Worker { node, term: None, is_silent: false });
    }

    fn resign(&mut self, ticket: u64) -> NodeId {
        let Worker { node, .. } = self.workers.remove(&ticket).unwrap();
        self.sim.submit(node, Extended::Extension(CandidateRequest::Resign { ticket }));
        node
    }

    /// Replaces the workers whose terms have expired.
    fn replace_expired(&mut self) {
        let ended = self
            .workers
            .iter()
            .filter(|&(&ticket, it)| it.term.is_some() && self.leader() != Some(ticket));
        for ticket in ended.map(|(&ticket, _)| ticket).collect::<Vec<_>>() {
            let node = self.resign(ticket);
            self.add(node);
        }
    }

    fn leader(&self) -> Option<u64> {
        let acts = |worker: &Worker| worker.term.is_some_and(|(_, until)| until > self.sim.now());
        self.workers.iter().find(|(_, worker)| acts(worker)).map(|(&ticket, _)| ticket)
    }

    fn pass(&mut self, span: Duration) {
        let end = self.sim.now() + span;
        while self.sim.now() < end {
            self.send_requests();
            let until = self.sim.now() + TICK;
            while let Some(completion) = self.sim.poll(until) {
                if let Some((ticket, sent)) = self.pending.remove(&completion.request)
                    && let Ok(Extended::Extension(CandidateReply::Leading { epoch, valid_for })) =
                        completion.outcome
                {
                    self.lead(ticket, epoch, sent + valid_for * 10 / 9);
                }
            }
        }
    }

    fn send_requests(&mut self) {
        for (&ticket, worker) in &self.workers {
            if worker.is_silent || self.pending.values().any(|&(sender, _)| sender == ticket) {
                continue;
            }
            let request = match worker.term {
                Some((epoch, _)) => CandidateRequest::Renew { ticket, epoch, value: None },
                None => campaign(ticket),
            };
            let id = self.sim.submit(worker.node, Extended::Extension(request));
            self.pending.insert(id, (ticket, self.sim.now()));
        }
    }

    fn lead(&mut self, ticket: u64, epoch: Epoch, until: Timestamp) {
        let (leader, seed) = (self.leader(), self.seed);
        let Some(worker) = self.workers.get_mut(&ticket).filter(|_| until > self.sim.now()) else {
            return;
        };
        assert!(leader.is_none_or(|leader| leader == ticket), "seed {seed}: terms overlap");
        if worker.term.is_none() {
            assert!(self.epochs.last() < Some(&epoch), "seed {seed}: {epoch} is not new");
            self.epochs.push(epoch);
        }
        worker.term = worker.term.max(Some((epoch, until)));
    }
}

fn campaign(ticket: u64) -> CandidateRequest {
    CandidateRequest::Campaign { ticket, value: String::new(), wait: Duration::MAX }
}

#[test]
fn terms_never_overlap_under_random_faults_and_mismatched_options() {
    let (members, mut terms) = (ns(1..=3), 0);
    for seed in 0..150 {
        let mut rng = Rng::from_seed(seed);
        let mut service = Service::new(any_options(&mut rng, &members), seed);
        ns([1, 2, 3, 3]).into_iter().for_each(|node| service.add(node));
        for _ in 0..60 {
            service.pass(rng.span(Duration::ZERO..=TIMEOUT));
            service.replace_expired();
            service.sim.set_config(any_options(&mut rng, &members));
            match (service.leader(), rng.below(6)) {
                (Some(ticket), 0) => {
                    let node = service.resign(ticket);
                    service.add(node);
                }
                (Some(ticket), 1) => service.workers.get_mut(&ticket).unwrap().is_silent = true,
                (Some(ticket), 2) => {
                    service.sim.submit(service.workers[&ticket].node, Request::Resign.into());
                }
                _ => service.sim.inject(&any_fault(&mut rng, &members, 100_000)).unwrap(),
            }
        }
        terms += service.epochs.len();
        let repairs =
            members.iter().flat_map(|&node| [Fault::Resume { node }, Fault::Restart { node }]);
        for repair in repairs.chain([Fault::Heal, Fault::Links(LinkFault::default())]) {
            service.sim.inject(&repair).unwrap();
        }
        service.pass(TIMEOUT * 5);
        service.replace_expired();
        service.pass(TIMEOUT * 10);
        assert!(service.leader().is_some(), "seed {seed}");
    }
    assert!(terms > 500, "only {terms} terms began during the faults");
}

#[test]
fn node_without_a_candidate_votes_but_never_leads() {
    let mut service = Service::new(Config::default(), 1);
    service.pass(TIMEOUT * 10);
    service.add(n(1));
    service.pass(TIMEOUT * 20);
    assert_eq!((service.leader(), service.epochs), (Some(1), vec![Epoch::new(1)]));
}

#[test]
fn stopping_node_hands_over_as_soon_as_its_candidate_resigns() {
    for seed in 0..20 {
        let mut service = Service::with_successor(seed);
        service.sim.submit(n(3), Request::Resign.into());
        service.pass(millis(100));
        assert!(service.sim.peek(n(3)).leads(), "seed {seed}");
        service.resign(1);
        service.pass(millis(60));
        assert_eq!(service.leader(), Some(2), "seed {seed}");
    }
}

#[test]
fn successor_of_a_resigned_candidate_waits_for_leases_granted_to_other_clients() {
    let mut service = Service::with_successor(1);
    service.sim.submit(n(3), Request::Lead.into());
    service.pass(TICK);
    service.resign(1);
    service.pass(millis(200));
    assert_eq!(service.leader(), None);
    service.pass(TIMEOUT);
    assert_eq!(service.leader(), Some(2));
}

#[test]
fn unresponsive_candidates_lose_leadership_and_leave_the_election() {
    let mut service = Service::with_successor(1);
    service.workers.values_mut().for_each(|worker| worker.is_silent = true);
    service.add(n(1));
    service.pass(TIMEOUT * 4);
    assert_eq!(service.leader(), Some(3));
}

#[test]
fn campaign_beyond_the_candidate_limit_is_refused() {
    let Service { mut sim, .. } = Service::with_successor(1);
    for ticket in 0..=CANDIDATES_MAX as u64 {
        sim.submit(n(1), Extended::Extension(campaign(ticket)));
    }
    let until = sim.now() + TICK;
    let refusal = Ok(Extended::Extension(CandidateReply::TooManyCandidates));
    assert_eq!(
        std::iter::from_fn(|| sim.poll(until)).filter(|it| it.outcome == refusal).count(),
        1
    );
}

#[test]
fn elector_rejects_a_config_in_textbook_mode() {
    let error = Elector::validate(&Config::textbook(), &Members::first(3).unwrap()).unwrap_err();
    assert_eq!(error.field, "mode");
}

#[test]
fn waiting_candidate_is_answered_after_one_timeout_and_forgotten_after_another() {
    let Service { mut sim, .. } = Service::new(Config::default(), 1);
    sim.inject(&Fault::Partition { groups: vec![ns([1]), ns(2..=3)] }).unwrap();
    let waiting = Ok(Extended::Extension(CandidateReply::Waiting));
    let mut pass = |request: Option<CandidateRequest>, span: Duration| {
        let until = sim.now() + span;
        if let Some(request) = request {
            sim.submit(n(1), Extended::Extension(request));
        }
        let replies = std::iter::from_fn(|| sim.poll(until)).filter(|it| it.outcome == waiting);
        (replies.count(), sim.node(n(1)).unwrap().gauges().contains(&(cluster::NEEDS_NO_LEADER, 1)))
    };
    assert_eq!(pass(Some(campaign(1)), TICK), (0, false));
    assert_eq!(pass(Some(campaign(1)), TIMEOUT - TICK), (1, false), "the first request ends");
    assert_eq!(pass(None, TIMEOUT), (1, false));
    assert_eq!(pass(None, TICK * 2), (0, true));
}

#[test]
fn term_is_a_tenth_shorter_than_the_lease() {
    let (members, lease) = (Members::first(1).unwrap(), Config::default().lease());
    let mut sim = Sim::<Elector>::new(Config::default(), members, Options::seeded(1)).unwrap();
    let leading = CandidateReply::Leading { epoch: Epoch::new(1), valid_for: lease - lease / 10 };
    for reply in [CandidateReply::Waiting, leading] {
        sim.submit(n(1), Extended::Extension(campaign(1)));
        assert_eq!(
            sim.poll(sim.now() + TIMEOUT / 2).unwrap().outcome,
            Ok(Extended::Extension(reply))
        );
    }
}

/// The requests of other tests drive the nodes, which would hide a missing timer.
#[test]
fn waiting_candidate_gets_its_reply_without_further_input() {
    let Service { mut sim, .. } = Service::new(Config::default(), 1);
    sim.inject(&Fault::Crash { node: n(2) }).unwrap();
    sim.inject(&Fault::Crash { node: n(3) }).unwrap();
    let wait = TIMEOUT / 7;
    let request = CandidateRequest::Campaign { ticket: 1, value: String::new(), wait };
    let sent = sim.now();
    sim.submit(n(1), Extended::Extension(request));
    let outcome = sim.poll(sent + 2 * wait).map(|it| it.outcome);
    assert!(
        matches!(outcome, Some(Ok(Extended::Extension(CandidateReply::Waiting)))),
        "{outcome:?}"
    );
}
