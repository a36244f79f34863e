//! Tests crashes between any two effects of a batch.

use std::time::Duration;

use cluster::sim::{Options, Sim, Stepped};
use cluster::{Cluster, Fault, NoAnswer, NodeState, Timestamp};

use crate::scribe::{Answer, Ask, Config, News, Note, Scribe, configured, done, n, pass, sim};

/// The observable output of a node that had to write a record, notify two peers and respond.
#[derive(PartialEq, Eq, Debug)]
struct Seen {
    /// The messages that each peer received.
    notes: [Vec<Note>; 2],
    told: bool,
    answered: Result<Answer, NoAnswer>,
}

/// Appends 7 on n1 of a three-node cluster, with a crash scheduled after `effects` effects.
fn append_and_die(seed: u64, effects: u32) -> (Sim<Scribe>, Seen) {
    let mut sim = sim(3, seed);
    sim.take_emitted();
    sim.inject(&Fault::CrashAfter { node: n(1), effects }).expect("supported");
    sim.submit(n(1), Ask::Append(7));
    let ends = pass(&mut sim, 20);
    assert_eq!(ends.len(), 1, "a request completes exactly once");
    let notes = |node| {
        sim.node(n(node)).expect("up").heard.iter().map(|(_, note)| *note).collect::<Vec<_>>()
    };
    let notes = [notes(2), notes(3)];
    let told = sim.take_emitted().iter().any(|it| it.event == News::Wrote(7));
    let seen = Seen { notes, told, answered: ends[0].outcome.clone() };
    (sim, seen)
}

/// An append has seven effects. Before the sync: the record, a message to each peer and the event. After the sync:
/// another message to each peer and the response.
#[test]
fn node_can_crash_after_each_effect_of_a_batch() {
    let (soon, safe) = (Note::Soon(7), Note::Safe(7));
    for seed in 0..50 {
        for effects in 0..=8 {
            let (mut sim, seen) = append_and_die(seed, effects);
            let heard = |at_once: u32, after_sync: u32| {
                let notes = [(effects >= at_once, soon), (effects >= after_sync, safe)];
                notes.into_iter().filter(|it| it.0).map(|it| it.1).collect::<Vec<_>>()
            };
            let expected = Seen {
                notes: [heard(2, 5), heard(3, 6)],
                told: effects >= 4,
                answered: if effects >= 7 { Ok(Answer::Done) } else { Err(NoAnswer::Lost) },
            };
            assert_eq!(seen, expected, "seed {seed}, {effects} effects");
            assert_eq!(sim.state(n(1)) == NodeState::Down, effects <= 7, "{effects} effects");
            let kept = sim.durable(n(1)).len();
            match effects {
                0 => assert_eq!(kept, 0, "not even written"),
                1..5 => assert!(kept <= 1),
                _ => assert_eq!(kept, 1, "others know that it is durable"),
            }
            sim.inject(&Fault::Restart { node: n(1) }).expect("supported");
            assert_eq!(sim.node(n(1)).expect("up").written.len(), kept);
            done(&mut sim, 1, Ask::Append(8));
            assert_eq!(sim.durable(n(1)).len(), kept + 1, "the node works after the restart");
        }
    }
}

/// A record that was written but not synced may or may not survive the crash.
#[test]
fn unsynced_record_sometimes_survives_a_crash() {
    let kept = |seed| append_and_die(seed, 1).0.durable(n(1)).len();
    let kept: usize = (0..100).map(kept).sum();
    assert!((25..75).contains(&kept), "{kept} of 100");
}

/// The crash happens at the given effect, before the batch ends, so only the first of two records is written.
#[test]
fn node_can_crash_between_two_records() {
    let zero = Duration::ZERO..=Duration::ZERO;
    let mut survived = [0; 3];
    for seed in 0..100 {
        let options = Options { client_latency: zero.clone(), ..Options::seeded(seed) };
        let mut sim = configured(1, Config::default(), options);
        sim.inject(&Fault::CrashAfter { node: n(1), effects: 1 }).expect("supported");
        sim.submit(n(1), Ask::Append(1));
        sim.submit(n(1), Ask::Append(2));
        assert_eq!(sim.step(Timestamp::MAX), Stepped::Node(n(1)));
        assert_eq!(sim.state(n(1)), NodeState::Down);
        survived[sim.durable(n(1)).len()] += 1;
        assert!(pass(&mut sim, 5).iter().all(|it| it.outcome == Err(NoAnswer::Lost)));
    }
    assert!(survived[0] > 0 && survived[1] > 0 && survived[2] == 0, "{survived:?}");
}

#[test]
fn scheduled_crash_is_cancelled_by_a_restart_or_another_crash() {
    let mut sim = sim(2, 1);
    let inject = |sim: &mut Sim<Scribe>, fault| sim.inject(&fault).expect("supported");
    let node = n(1);
    // Scheduling a crash on a node that is down has no effect.
    inject(&mut sim, Fault::Crash { node });
    inject(&mut sim, Fault::CrashAfter { node, effects: 0 });
    inject(&mut sim, Fault::Restart { node });
    done(&mut sim, 1, Ask::Append(1));
    for fault in [Fault::Crash { node }, Fault::PowerLoss, Fault::Wipe { node }] {
        inject(&mut sim, Fault::CrashAfter { node, effects: 0 });
        inject(&mut sim, fault);
        inject(&mut sim, Fault::Restart { node });
        done(&mut sim, 1, Ask::Append(2));
    }
    inject(&mut sim, Fault::CrashAfter { node, effects: 0 });
    inject(&mut sim, Fault::Restart { node });
    done(&mut sim, 1, Ask::Append(3));
    // A later schedule replaces an earlier schedule, and a crash can be scheduled on a paused node.
    inject(&mut sim, Fault::Pause { node });
    inject(&mut sim, Fault::CrashAfter { node, effects: 0 });
    inject(&mut sim, Fault::CrashAfter { node, effects: 50 });
    inject(&mut sim, Fault::Resume { node });
    done(&mut sim, 1, Ask::Append(4));
    inject(&mut sim, Fault::CrashAfter { node, effects: 0 });
    sim.submit(node, Ask::Count);
    assert_eq!(pass(&mut sim, 5)[0].outcome, Err(NoAnswer::Lost));
    assert_eq!(sim.state(node), NodeState::Down);
}
