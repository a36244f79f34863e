//! Cells: compare-and-set (CAS) registers that support conditional writes.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use cluster::Cluster;
use cluster::sim::Sim;
use quorum::{Condition, Config, Error, Key, Message, OpId, Replica, Reply, Request, Version};

use crate::oceans;
use crate::replies::{held, list, listed, written};
use crate::rig::{Rig, n};
use crate::simulation::{crash, idle, simulate, up};
use crate::wire::{Fate, Letter, all, among, delaying, dropping, is_store};

const TIMEOUT: Duration = Duration::from_millis(500);

fn key() -> Key {
    Key::cell("key")
}

fn put(value: &str) -> Request {
    Request::put(key(), value)
}

#[test]
fn conditional_write_succeeds_only_if_the_condition_holds() {
    let mut rig = Rig::new(Config::default(), 5);
    assert_eq!(held(&rig.done(n(1), Request::get(key()))), (None, Version::ZERO));
    let first = written(&rig.done(n(1), put("first").only_if(Condition::Absent)));
    let refused = rig.done(n(2), put("other").only_if(Condition::Absent));
    assert_eq!(held(&refused), (Some("first".into()), first));
    let second = written(&rig.done(n(3), put("second").only_if(Condition::Version(first))));
    assert!(second > first);
    let refused = rig.done(n(4), put("third").only_if(Condition::Version(first)));
    assert_eq!(held(&refused), (Some("second".into()), second));
    written(&rig.done(n(5), Request::delete(key()).only_if(Condition::Present)));
    let refused = rig.done(n(5), put("fourth").only_if(Condition::Present));
    assert_eq!(held(&refused).0, None);
    written(&rig.done(n(1), put("fifth")));
    assert_eq!(held(&rig.done(n(2), Request::get(key()))).0, Some("fifth".into()));
    assert_eq!(rig.violation, None);
}

/// The two keys are in separate keyspaces.
#[test]
fn cas_register_and_plain_key_with_the_same_name_are_distinct() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "register"));
    rig.done(n(1), put("cell"));
    assert_eq!(held(&rig.done(n(2), Request::get("key"))).0, Some("register".into()));
    assert_eq!(held(&rig.done(n(2), Request::get(key()))).0, Some("cell".into()));
    // A conditional write always addresses a CAS register.
    let refused = rig.done(n(3), Request::put("key", "new").only_if(Condition::Absent));
    assert_eq!(held(&refused).0, Some("cell".into()));
    assert_eq!(listed(&rig.done(n(1), list("", 10))), ["key".into()]);
    assert_eq!(listed(&rig.done(n(1), list(Key::cell(""), 10))), [key()]);
}

#[test]
fn lock_in_a_cas_register_can_be_taken_again_after_its_ttl() {
    let mut rig = Rig::new(Config::default(), 3);
    let take = |owner| put(owner).only_if(Condition::Absent).expiring(Duration::from_secs(1));
    written(&rig.done(n(1), take("one")));
    let (owner, _) = held(&rig.done(n(2), take("two")));
    assert_eq!(owner.expect("its owner").as_bytes(), b"one");
    rig.run(Duration::from_secs(1), all);
    written(&rig.done(n(2), take("two")));
}

/// The number of round trips does not depend on the node that last changed the register.
#[test]
fn cas_register_write_takes_two_round_trips_and_read_takes_one() {
    let mut rig = Rig::new(Config::default(), 3);
    for node in [1, 1, 2, 3].map(n) {
        let before = rig.gauge(node, "resends");
        rig.done(node, put("value"));
        assert_eq!(rig.gauge(node, "resends"), before);
    }
    let read = rig.request(n(1), Request::get(key()));
    let asks = rig.wire.iter().filter(|it| matches!(it.message, Message::Prepare { .. })).count();
    assert_eq!((asks, rig.wire.len()), (2, 2));
    rig.deliver(all);
    assert_matches!(rig.answer(read), Some(Ok(Reply::Value { .. })));
}

/// Two clients increment the same value. No update is lost, because the slower client's condition fails.
#[test]
fn only_one_of_two_concurrent_compare_and_sets_succeeds() {
    let mut rig = Rig::new(Config::default(), 3);
    let base = written(&rig.done(n(1), put("7")));
    let both = [1, 2].map(|node| rig.request(n(node), put("8").only_if(Condition::Version(base))));
    rig.run(TIMEOUT, all);
    let answers = both.map(|id| rig.reply(id));
    let done = answers.iter().filter(|it| matches!(it, Reply::Written { .. })).count();
    assert_eq!(done, 1, "{answers:?}");
}

/// A second proposer finds a change that only one replica has accepted, and builds on it. The first proposer learns
/// that its change took effect, and does not repeat it.
#[test]
fn cas_write_completed_by_another_proposer_is_not_applied_twice() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), put("0"));
    let first = rig.request(n(1), put("first"));
    // Only n1 accepts the change.
    let accepts = delaying(is_store);
    rig.deliver(accepts);
    assert_eq!(rig.answer(first), None);
    rig.wire.clear();
    // A second proposer finds the change on n1 and overwrites it.
    let second = rig.request(n(2), put("second"));
    // Run until the acceptors have stopped reserving the register for n1.
    rig.run(TIMEOUT / 2, |letter| match letter.message {
        Message::Store { .. } if letter.from == n(1) => Fate::Drop,
        _ => among(&[n(1), n(2)])(letter),
    });
    let second = written(&rig.reply(second));
    rig.run(TIMEOUT, all);
    let first = written(&rig.reply(first));
    assert!(first < second);
    assert_eq!(held(&rig.done(n(3), Request::get(key()))), (Some("second".into()), second));
    assert_eq!(rig.violation, None);
}

#[test]
fn cas_write_without_a_majority_times_out_or_has_an_unknown_outcome() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), put("old"));
    let unheard = rig.request(n(1), put("new"));
    rig.run(TIMEOUT, |_| Fate::Drop);
    assert_eq!(rig.answer(unheard), Some(&Err(Error::TimedOut { replied: 1, needed: 2 })));
    rig.run(TIMEOUT, all);
    let half = rig.request(n(1), put("new"));
    rig.run(TIMEOUT, dropping(is_store));
    assert_eq!(rig.answer(half), Some(&Err(Error::Unknown { acked: 1, needed: 2 })));
}

/// A promise survives a restart, even if the log has been compacted in between.
#[test]
fn paxos_promise_survives_a_restart_and_log_compaction() {
    assert_eq!(promises_are_kept(Config::default()), Ok(()));
}

pub(crate) fn promises_are_kept(config: Config) -> Result<(), String> {
    let mut rig = Rig::new(config.with_stale_bytes_max(1 << 10), 3);
    rig.done(n(1), put("old"));
    // n1 has sent `Prepare` to all replicas and is about to propose.
    let slow = rig.request(n(1), put("slow"));
    rig.deliver(delaying(|it| matches!(it.message, Message::Promised { .. })));
    let late: Vec<_> = rig.wire.drain(..).collect();
    for number in 0..100 {
        rig.done(n(2), Request::put("another", number.to_string()));
    }
    for node in [2, 3].map(n) {
        rig.reboot(node);
    }
    rig.deliver(all);
    // Build a ballot below the promised ballot but above the accepted ballot.
    let promised = late.iter().find_map(|letter| match letter.message {
        Message::Promised { ballot, .. } => Some(ballot),
        _ => None,
    });
    let promised = promised.expect("n2 and n3 have promised");
    let op = OpId { count: promised.op().count - 1, ..promised.op() };
    let ballot = Version::new(promised.counter(), n(1), op);
    let prepare = Message::Prepare { op, key: key(), ballot, tries: 9 };
    rig.hand_over(Letter { from: n(1), to: n(2), message: prepare });
    if !rig.wire.iter().any(|it| matches!(it.message, Message::Refused { .. })) {
        return Err(format!("{ballot} is promised after {promised}"));
    }
    rig.wire.clear();
    late.into_iter().for_each(|letter| rig.hand_over(letter));
    rig.run(TIMEOUT, all);
    written(&rig.reply(slow));
    Ok(())
}

/// Six clients on five nodes continuously write one register, in half of the runs with one replica down. No other fault
/// occurs, so every write must succeed before its timeout.
#[test]
fn no_client_starves_on_a_contended_cas_register() {
    let span = Duration::from_secs(5);
    for (seed, has_dead) in (0..20).map(|seed| (seed, seed % 2 == 1)) {
        let mut sim = simulate(Config::default(), 5, seed);
        let dead = up(&sim, n(1)).ring().replicas(&key())[seed as usize % 3];
        idle(&mut sim, TIMEOUT);
        if has_dead {
            crash(&mut sim, dead);
            idle(&mut sim, TIMEOUT);
        }
        let up: Vec<_> =
            sim.members().iter().copied().filter(|&node| !has_dead || node != dead).collect();
        let (end, mut changes) = (sim.now() + span, 0);
        let submit = |sim: &mut Sim<Replica>, client: usize| {
            (sim.submit(up[client % up.len()], put("value")), client)
        };
        let mut asked: BTreeMap<_, _> = (0..6).map(|client| submit(&mut sim, client)).collect();
        while let Some(completion) = sim.poll(end) {
            let outcome = completion.outcome.expect("an answer");
            assert!(outcome.is_ok(), "seed {seed}: {outcome:?} after {changes}");
            changes += 1;
            let client = asked.remove(&completion.request).expect("a pending request");
            asked.extend([submit(&mut sim, client)]);
        }
        assert!(changes > 1_000, "seed {seed}: {changes}");
    }
}

/// A nearby replica rejects a ballot long before replicas in other datacentres can reply. Competing proposers in
/// different datacentres must still back off long enough for a round to complete.
#[test]
fn contended_cas_register_makes_progress_across_datacentres() {
    let timeout = Duration::from_secs(2);
    let config = Config::default().with_datacentres(oceans::datacentres()).with_timeout(timeout);
    for seed in 0..5 {
        let mut sim = oceans::start(&config, seed, 80..=90);
        idle(&mut sim, timeout);
        let end = sim.now() + Duration::from_secs(60);
        let (mut changes, mut failures) = (0, 0);
        let mut asked: BTreeMap<_, _> =
            [1, 4, 7].into_iter().map(|node| (sim.submit(n(node), put("value")), node)).collect();
        while let Some(completion) = sim.poll(end) {
            match completion.outcome.expect("an answer") {
                Ok(_) => changes += 1,
                Err(_) => failures += 1,
            }
            let node = asked.remove(&completion.request).expect("a pending request");
            asked.insert(sim.submit(n(node), put("value")), node);
        }
        assert!(
            changes > 100 && failures < changes / 5,
            "seed {seed}: {changes} ok, {failures} failed"
        );
    }
}
