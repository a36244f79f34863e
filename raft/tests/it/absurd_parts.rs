//! Tests with invalid snapshot chunks and invalid replies to chunks.

use raft::{Appended, Identity, Installed, Message, Position, Round, Term};

use crate::manual_cluster::n;
use crate::paper::{append, at, last_appended, table};
use crate::sim_cluster::config;
use crate::snapshots::{HEARTBEAT, captured, gauge, half, heartbeats, install, led, small, values};

/// A chunk is dropped and counted if it extends past the snapshot's declared size, if that size is zero, or if the
/// snapshot's term is later than the leader's.
#[test]
fn invalid_snapshot_chunks_are_dropped() {
    let mut donor = led(small(config()), &[1, 2], 13);
    let part = captured(&mut donor).remove(0);
    let mut table = table(3, config());
    let mut late = part.clone();
    late.offset = late.id.bytes;
    let mut wild = part.clone();
    wild.offset = u64::MAX;
    let mut ahead = part.clone();
    ahead.id.position = Position { term: Term::new(9), ..ahead.id.position };
    let mut empty = part.clone();
    (empty.id.bytes, empty.chunk, empty.offset) = (0, Vec::new().into(), 0);
    for (count, part) in [late, wild, ahead, empty].into_iter().enumerate() {
        table.inject(n(2), n(1), Message::Install(part));
        assert_eq!(gauge(&table, 1, "messages dropped"), count as u64 + 1);
    }
    // A chunk from a leader of an older term is rejected as stale.
    table.inject(n(2), n(1), append(3, at(0, 0), &[], 0));
    table.inject(n(3), n(1), Message::Install(part));
    assert_eq!(last_appended(&table), (3, Appended::Stale));
}

/// The replies belong to no transfer, or to the transfer of a different snapshot.
#[test]
fn unexpected_snapshot_replies_are_ignored() {
    let mut table = led(small(config()), &[1, 2], 23);
    let id = {
        let mut donor = led(small(config()), &[1, 2], 13);
        captured(&mut donor)[0].id
    };
    let (term, round) = (Term::new(1), Round::ZERO);
    for outcome in [Installed::Holds(u64::MAX), Installed::Holds(0), Installed::Unreadable] {
        for from in [2, 3] {
            table.inject(
                n(from),
                n(1),
                Message::Installed { term, round, id, outcome, by: Identity::default() },
            );
        }
    }
    heartbeats(&mut table, 1, &[1, 2, 3], 6);
    assert_eq!(values(&table, 3), values(&table, 1));
}

/// The follower reports an offset beyond the end of the snapshot.
#[test]
fn transfer_completes_after_an_out_of_range_offset() {
    let mut table = led(small(config()), &[1, 2], 23);
    half(&mut table, 3);
    table.tick_after(n(1), HEARTBEAT);
    let id = table.wires.iter().find_map(install).expect("a probe").id;
    let (term, round, by) = (Term::new(1), Round::ZERO, Identity::default());
    for _ in 0..2 {
        let outcome = Installed::Lacks(u64::MAX);
        table.inject(n(3), n(1), Message::Installed { term, round, id, outcome, by });
        table.wires.clear();
        table.tick_after(n(1), HEARTBEAT);
    }
    table.wires.clear();
    heartbeats(&mut table, 1, &[1, 2, 3], 8);
    assert_eq!(values(&table, 3), values(&table, 1));
}
