//! The schedules of resends, retries and background work.

use std::time::Duration;

use quorum::{Config, Datacentre, Key, Keyspace, Level, Message, Repair, Request};

use crate::datacentres::east_and_west;
use crate::replies::list;
use crate::rig::{OP, Rig, entry, n, version};
use crate::wire::{Fate, Letter, all, dropping, is_store, sent_to};

const MILLI: Duration = Duration::from_millis(1);

fn patient() -> Config {
    Config::default().with_timeout(2_000 * MILLI)
}

fn gaps(times: &[u64]) -> Vec<u64> {
    times.array_windows().map(|&[first, next]| next - first).collect()
}

fn is_work(letter: &Letter) -> bool {
    !matches!(letter.message, Message::Ping | Message::Pong | Message::Compare { .. })
}

#[test]
fn each_phase_is_resent_only_to_the_replicas_that_have_not_replied() {
    for key in Keyspace::ALL.iter().map(|it| it.key("key")) {
        let [get, put] = [Request::get(key.clone()), Request::put(key, "value")];
        for (request, is_lost) in
            [(get, is_work as fn(&Letter) -> bool), (put.clone(), is_work), (put, is_store)]
        {
            for count in [1, 2] {
                let config = Config::default().with_quorums(3, 3, 3).with_repair(Repair::Off);
                let mut rig = Rig::new(config, 3);
                rig.requests(n(1), vec![request.clone().at(Level::All); count]);
                let is_batch = |it: &Letter| matches!(it.message, Message::StoreMany { .. });
                rig.deliver(dropping(|it| it.to == n(3) && (is_lost(it) || is_batch(it))));
                let times = rig.times(450, Fate::Drop, |it| {
                    assert!(!is_work(it) || it.to == n(3), "{it:?}");
                    is_work(it)
                });
                assert_eq!(times, [100, 300], "{request:?}");
            }
        }
    }
}

#[test]
fn resends_to_another_datacentre_allow_for_its_latency() {
    for (request, expected) in [
        (Request::get("key").at(Level::All), &[0, 700][..]),
        (Request::put("key", "value").at(Level::All), &[0, 300, 700]),
        (Request::put("key", "value"), &[0, 700]),
        (Request::put(Key::cell("key"), "value"), &[0, 300, 900]),
        (list("", 1), &[]),
    ] {
        let config = patient().with_levels(Level::LocalQuorum, Level::LocalQuorum);
        let mut rig =
            Rig::new(config.with_datacentres(east_and_west()).with_repair(Repair::Off), 6);
        rig.request(n(1), request.clone());
        let times = rig.times(1_000, Fate::Drop, |it| is_work(it) && it.to > n(3));
        assert_eq!(times, expected, "{request:?}");
    }
}

#[test]
fn naming_the_only_datacentre_does_not_delay_resends() {
    let only = Datacentre::new("east", [1, 2, 3].map(n));
    for key in Keyspace::ALL.iter().map(|it| it.key("key")) {
        let [plain, named] =
            [patient(), patient().with_datacentres([only.clone()])].map(|config| {
                let mut rig = Rig::new(config.with_repair(Repair::Off), 3);
                rig.request(n(1), Request::put(key.clone(), "value"));
                rig.times(1_000, Fate::Drop, is_work)
            });
        assert!(plain.len() > 1, "{key:?}");
        assert_eq!(named, plain, "{key:?}");
    }
}

#[test]
fn forwarding_rotates_and_needs_time_for_a_direct_resend() {
    for (timeout, expected) in [(899, &[][..]), (900, &[4, 5, 6])] {
        let config = Config::default().with_datacentres(east_and_west());
        let mut rig = Rig::new(config.with_timeout(timeout * MILLI), 6);
        (0..3).for_each(|_| _ = rig.request(n(1), Request::put("key", "value")));
        let letters = rig.deliver_recorded();
        let forwards = letters.iter().filter(|it| matches!(it.message, Message::Forward { .. }));
        let mut nodes = Vec::from_iter(forwards.map(|it| it.to.get()));
        nodes.sort_unstable();
        assert_eq!(nodes, expected);
    }
}

#[test]
fn preempted_proposer_retries_at_once_and_then_backs_off_within_bounds() {
    for (latency, longest) in [(0, 5..=8), (40, 30..=50)] {
        let minute = 60_000 * MILLI;
        let mut rig =
            Rig::new(Config::default().with_timeout(minute).with_suspect_after(minute), 3);
        rig.request(n(1), Request::put(Key::cell("key"), "value"));
        let (mut pauses, mut pause, mut promised) = (Vec::new(), 0, version(0, 2));
        while pauses.len() < 30 && pause < 100 {
            let Some(Message::Prepare { op, ballot, tries, .. }) =
                rig.wire.iter().find(|it| is_work(it)).map(|it| it.message.clone())
            else {
                rig.pass(MILLI);
                pause += 1;
                continue;
            };
            assert!(ballot > promised && tries as usize == pauses.len());
            pauses.push(std::mem::take(&mut pause));
            rig.pass(latency * MILLI);
            promised = version(ballot.counter() + 100, 2);
            let message = Message::Refused { op, ballot, promised };
            assert_eq!(rig.tell(2, message.clone()), [], "n3 may still promise");
            rig.hand_over(Letter { from: n(3), to: n(1), message });
        }
        assert!(pauses[1] == 0 && pauses[2..30].iter().all(|&it| it > 0), "{pauses:?}");
        assert!(pauses.iter().max().is_some_and(|it| longest.contains(it)), "{pauses:?}");
    }
}

#[test]
fn replica_that_refused_a_chosen_value_is_repaired_after_one_round() {
    let (mut rig, key) =
        (Rig::new(patient().with_anti_entropy_interval(Duration::MAX), 3), Key::cell("key"));
    rig.run(200 * MILLI, all);
    let ballot = version(9, 3);
    rig.tell(3, Message::Prepare { op: ballot.op(), key: key.clone(), ballot, tries: 0 });
    rig.done(n(2), Request::put(key.clone(), "value"));
    assert_eq!(rig.node(n(1)).entry(&key).value, None);
    assert_eq!(rig.times(200, Fate::Deliver, is_work), [100]);
    assert_eq!(rig.node(n(1)).entry(&key).value, Some("value".into()));
}

#[test]
fn page_requests_back_off() {
    for is_rebuild in [true, false] {
        let mut rig = Rig::new(Config::default(), 4);
        match is_rebuild {
            true => rig.wipe(n(1)),
            false => _ = rig.request(n(1), Request::layout(Some(vec![n(1), n(2), n(3)]))),
        }
        let is_fetch = |it: &Letter| it.from == n(1) && matches!(it.message, Message::Fetch { .. });
        assert_eq!(
            gaps(&rig.times(5_000, Fate::Drop, is_fetch))[1..],
            [200, 400, 800, 1_600, 1_600]
        );
    }
}

/// A scan of a single key takes two steps, because the second step finds the end.
#[test]
fn anti_entropy_follows_its_interval_and_allows_for_other_datacentres() {
    let [east, west] = east_and_west();
    for (datacentres, interval) in [(vec![east.clone()], 300), (vec![east, west], 500)] {
        let (config, nodes) =
            (Config::default().with_anti_entropy_interval(201 * MILLI), 3 * datacentres.len());
        let mut rig = Rig::new(config.with_datacentres(datacentres), nodes);
        rig.fill(1, "value", all);
        let is_step =
            |it: &Letter| it.from == n(1) && matches!(it.message, Message::Compare { .. });
        assert_eq!(gaps(&rig.times(1_200, Fate::Deliver, is_step))[0], 2 * interval);
    }
}

#[test]
fn anti_entropy_sends_only_missing_entries_at_a_bounded_rate() {
    for (count, bytes, per_step) in [(1_100, 1, 1_024), (20, 64 << 10, 16)] {
        let mut rig = Rig::new(
            Config::default().with_quorums(2, 1, 2).with_anti_entropy_interval(300 * MILLI),
            2,
        );
        rig.fill(3, "value", all);
        let entries = (0..count).map(|key| (format!("{key:04}").into(), entry(1, bytes))).collect();
        rig.tell(2, Message::StoreMany { op: OP, entries });
        let repairs = (0..9).map(|_| {
            rig.run(100 * MILLI, all);
            rig.gauge(n(1), "repairs")
        });
        assert_eq!(Vec::from_iter(repairs.skip_while(|&it| it == 0)), [per_step, count, count]);
    }
}

#[test]
fn tombstone_collection_polls_only_silent_nodes_and_gives_up() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::delete("key"));
    let is_poll = |it: &Letter| matches!(it.message, Message::Pending { .. });
    rig.run(100 * MILLI, dropping(|it| is_poll(it) && (it.from, it.to) != (n(1), n(2))));
    rig.pass(5_000 * MILLI);
    let polled = rig.wire.iter().filter(|it| is_poll(it) && it.from == n(1)).map(|it| it.to);
    assert_eq!(Vec::from_iter(polled), [n(3); 30]);
}

#[test]
fn clocks_are_polled_each_second_until_an_expired_value_is_dropped_a_minute_later() {
    let mut rig = Rig::new(Config::default().with_repair(Repair::Off), 3);
    rig.done(n(1), Request::put("key", "value").expiring(1_000 * MILLI));
    let is_poll = |it: &Letter| it.from == n(1) && matches!(it.message, Message::ReadClock { .. });
    assert_eq!(gaps(&rig.times(4_000, Fate::Deliver, is_poll)), [1_000; 2]);
    for (millis, keys) in [(57_000, 1), (2_000, 0)] {
        rig.run(millis * MILLI, all);
        assert_eq!(rig.gauge(n(1), "keys"), keys);
    }
    assert!(rig.times(2_000, Fate::Deliver, is_poll).is_empty());
}

#[test]
fn speculative_read_waits_at_most_a_third_of_the_timeout() {
    let config = Config::default().with_speculative_reads(true).with_timeout(90 * MILLI);
    let mut rig = Rig::new(config, 3);
    rig.request(n(1), Request::get("key").at(Level::All));
    rig.pass(50 * MILLI);
    rig.deliver(all);
    assert_eq!(rig.gauge(n(1), "speculations"), 0, "there was no spare replica");
    rig.requests(n(1), vec![Request::get("a"), Request::get("b")]);
    assert_eq!(rig.times(80, Fate::Drop, is_work), [0, 30]);
}

#[test]
fn hints_outlast_their_window_only_without_repair() {
    for (repair, kept) in [(Repair::Off, 1), (Repair::WriteBack, 0)] {
        let mut rig =
            Rig::new(Config::default().with_repair(repair).with_hint_window(1_000 * MILLI), 3);
        rig.request(n(1), Request::put("key", "value"));
        for (millis, hints) in [(1_100, 1), (100, kept)] {
            rig.run(millis * MILLI, dropping(sent_to(n(3))));
            assert_eq!(rig.gauge(n(1), "hints"), hints);
        }
    }
}

#[test]
fn cell_request_starts_a_new_round_if_only_a_silent_replica_could_complete_it() {
    let key = Key::cell("key");
    for request in [Request::get(key.clone()), Request::put(key.clone(), "value")] {
        let mut rig = Rig::new(Config::default().with_repair(Repair::Off), 3);
        rig.store(key.clone(), entry(2, 1));
        rig.crash(n(3));
        let id = rig.request(n(2), request);
        rig.run(90 * MILLI, all);
        assert_eq!(rig.answer(id), None);
        rig.run(10 * MILLI, all);
        assert!(rig.is_done(id));
    }
}

#[test]
fn queued_cell_writes_time_out_without_being_sent() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.requests(n(1), vec![Request::put(Key::cell("key"), "value"); 3]);
    let is_prepare = |it: &Letter| matches!(it.message, Message::Prepare { .. });
    assert_eq!(rig.times(600, Fate::Drop, is_prepare), [0, 100, 300]);
    assert_eq!((rig.gauge(n(1), "timeouts"), rig.gauge(n(1), "operations")), (3, 0));
}
