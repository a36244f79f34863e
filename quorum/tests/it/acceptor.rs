//! The promises and turns of a CASPaxos acceptor.

use std::time::Duration;

use quorum::{Config, Error, Key, Level, Message, Request};

use crate::rig::{OP, Rig, SETTLED, Sync, entry, n, version};
use crate::wire::among;

/// Returns whether n1 promises the ballot, or `None` if it does not reply yet.
fn promises(rig: &mut Rig, counter: u64, from: u32, tries: u32) -> Option<bool> {
    let (key, ballot) = (Key::cell("key"), version(counter, from));
    let replies = rig.tell(from, Message::Prepare { op: OP, key, ballot, tries });
    replies.first().map(|it| matches!(it, Message::Promised { .. }))
}

#[test]
fn proposer_keeps_its_turn_for_one_round_unless_another_has_retried_more_often() {
    for (case, timeout, after, (counter, from, tries), expected) in [
        ("resent", 500, 0, (5, 2, 1), true),
        ("same proposer", 500, 0, (6, 2, 0), true),
        ("lower ballot", 500, 100, (4, 3, 9), false),
        ("during the turn", 500, 99, (6, 3, 1), false),
        ("after the turn", 500, 100, (6, 3, 1), true),
        ("more retries", 500, 0, (6, 3, 2), true),
        ("no time for a retry", 100, 0, (6, 3, 0), true),
    ] {
        let mut rig = Rig::new(Config::default().with_timeout(Duration::from_millis(timeout)), 3);
        assert_eq!(promises(&mut rig, 5, 2, 1), Some(true));
        rig.pass(Duration::from_millis(after));
        assert_eq!(promises(&mut rig, counter, from, tries), Some(expected), "{case}");
    }
}

#[test]
fn duplicate_requests_write_nothing_and_acceptance_ends_the_turn() {
    let mut rig = Rig::new(Config::default(), 3);
    let accepts = |rig: &mut Rig, counter| {
        matches!(rig.store(Key::cell("key"), entry(counter, 1))[..], [Message::Stored { .. }])
    };
    let before = rig.disk(n(1)).len();
    assert_eq!([5, 5].map(|it| promises(&mut rig, it, 2, 0)), [Some(true); 2]);
    assert_eq!([4, 5, 5, 4].map(|it| accepts(&mut rig, it)), [false, true, true, false]);
    assert_eq!(rig.disk(n(1)).len(), before + 2);
    assert_eq!(promises(&mut rig, 5, 2, 0), Some(false));
    assert_eq!(promises(&mut rig, 6, 3, 0), Some(true));

    // Only a new promise waits for the disk.
    rig.set_sync(Sync::Never);
    rig.store("other", entry(1, 1));
    assert_eq!([6, 7, 7].map(|it| promises(&mut rig, it, 3, 0)), [Some(true), None, None]);
}

#[test]
fn cell_timeout_reports_the_requested_quorum() {
    let mut rig = Rig::new(Config::default(), 3);
    let id = rig.request(n(1), Request::put(Key::cell("key"), "value").at(Level::All));
    rig.run(SETTLED, among(&[n(1), n(2)]));
    assert_eq!(rig.answer(id), Some(&Err(Error::TimedOut { replied: 2, needed: 3 })));
}
