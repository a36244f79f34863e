//! Restarts with other quorums.

use cluster::encoding;
use quorum::{Config, Layouts, Level, Record, Request};

use crate::rig::{Rig, SETTLED, boot, n};
use crate::wire::{all, among};

fn quorums(read: usize, write: usize) -> Config {
    Config::default().with_quorums(3, read, write).with_stale_bytes_max(1 << 10)
}

fn restart_with(rig: &mut Rig, config: Config) {
    rig.config = config;
    rig.power_cycle();
    rig.run(SETTLED, all);
}

#[track_caller]
fn check_refused(rig: &Rig, config: &Config) {
    let refusal = boot(config, rig.nodes().count(), rig.disk(n(1))).expect_err("a refusal");
    assert!(refusal.problem.starts_with("read-quorum is"), "{refusal}");
}

#[test]
fn read_quorum_that_could_miss_earlier_writes_is_refused_even_after_intermediate_configs() {
    let mut rig = Rig::new(quorums(2, 2), 3);
    rig.done_with(n(2), Request::put("sky", "blue"), among(&[n(2), n(3)]));
    check_refused(&rig, &quorums(1, 3));
    for (read, write) in [(2, 3), (1, 1), (2, 2)] {
        restart_with(&mut rig, quorums(read, write));
        (0..50).for_each(|_| rig.fill(2, "value", all));
        assert!(matches!(rig.disk(n(1))[0], Record::Again { .. }), "the log is compacted");
        check_refused(&rig, &quorums(1, 3));
    }
    assert_eq!(rig.read(n(1), "sky", all), "blue");
}

#[test]
fn lowered_write_quorum_restricts_later_read_quorums_once_a_peer_uses_it() {
    let mut rig = Rig::new(quorums(2, 2), 3);
    rig.config = quorums(3, 1);
    rig.reboot(n(1));
    rig.run(SETTLED, among(&[n(2), n(3)]));
    restart_with(&mut rig, quorums(2, 2));
    restart_with(&mut rig, quorums(3, 1));
    check_refused(&rig, &quorums(2, 2));
}

#[test]
fn restart_with_levels_that_could_miss_earlier_writes_is_refused_after_a_layout_change() {
    let config = Config::default().with_datacentres(crate::datacentres::east_and_west());
    let mut rig = Rig::new(config.clone().with_levels(Level::Quorum, Level::Quorum), 6);
    restart_with(&mut rig, config.clone().with_levels(Level::Quorum, Level::EachQuorum));
    let (change, weights) = (Some((1..=6).map(n).collect()), [(n(1), 200)].into());
    rig.request(n(1), Request::Layout { change, weights, is_preview: false });
    rig.run(4 * SETTLED, all);
    assert_eq!(rig.gauge(n(1), "layout"), 2);
    check_refused(&rig, &config.with_levels(Level::LocalQuorum, Level::EachQuorum));
}

#[test]
fn log_of_an_earlier_release_opens_and_then_records_the_write_quorum() {
    let mut rig = Rig::new(quorums(2, 2), 3);
    let current = rig.node(n(1)).layouts().current.clone();
    for next in [Some(current.clone()), None] {
        let layouts = Layouts { current: current.clone(), next };
        let mut bytes = vec![11]; // the index of `Record::Layouts`
        encoding::encode(&layouts, &mut bytes).expect("encoding succeeds");
        let record = Record::Layouts(Box::new(layouts));
        assert_eq!(encoding::read(&bytes), Ok(record.clone()));
        rig.replace_disk(n(1), [rig.disk(n(1)), &[record]].concat());
    }
    rig.run(SETTLED, all);
    check_refused(&rig, &quorums(1, 3));
}
