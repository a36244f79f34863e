//! The scenarios of the MIT 6.5840 Raft labs, run in virtual time over many seeds.

use std::assert_matches;
use std::time::Duration;

use cluster::sim::Options;
use cluster::{Cluster, Fault, LinkFault, NodeId, Rng};
use raft::{Error, Reply, Request};

use crate::sim_cluster::{MILLI, SECOND, SimCluster, config, plain};

/// Runs `test` on a simulated cluster of `nodes` nodes for each seed in `0..seeds`.
fn over_seeds(seeds: u64, nodes: usize, test: impl Fn(&mut SimCluster, &mut Rng)) {
    for seed in 0..seeds {
        let mut cluster = SimCluster::new(nodes, config(), seed);
        test(&mut cluster, &mut Rng::from_seed(seed));
        cluster.assert_safe();
    }
}

/// Returns `count` randomly chosen elements of `nodes`.
fn some(nodes: &[NodeId], count: usize, rng: &mut Rng) -> Vec<NodeId> {
    let mut nodes = nodes.to_vec();
    rng.shuffle(&mut nodes);
    nodes.truncate(count);
    nodes
}

#[test]
fn leader_is_stable_without_failures() {
    over_seeds(50, 3, |cluster, _| {
        cluster.await_leader();
        cluster.run(SECOND / 2);
        let elections = cluster.monitor.leaders().len();
        cluster.run(10 * SECOND);
        assert_eq!(cluster.monitor.leaders().len(), elections);
    });
}

#[test]
fn new_leader_is_elected_after_a_partition() {
    over_seeds(50, 3, |cluster, _| {
        let first = cluster.await_leader();
        cluster.cut_off(&[first]);
        let second = cluster.await_leader();
        assert_ne!(first, second);
        // The old leader rejoins and steps down.
        cluster.cut_off(&[]);
        cluster.run(SECOND);
        assert_eq!(cluster.await_leader(), second);
        assert!(!cluster.node(first).is_leader());
        // Without a majority there is no new leader.
        let other = cluster.members().into_iter().find(|&id| id != second && id != first).unwrap();
        let before = cluster.monitor.leaders().len();
        cluster.cut_off(&[second, other]);
        cluster.run(2 * SECOND);
        assert_eq!(cluster.monitor.leaders().len(), before);
        cluster.cut_off(&[second]);
        cluster.await_leader();
        cluster.cut_off(&[]);
        cluster.await_leader();
    });
}

#[test]
fn seven_nodes_elect_leaders_through_repeated_partitions() {
    over_seeds(10, 7, |cluster, rng| {
        for _ in 0..10 {
            cluster.await_leader();
            cluster.cut_off(&some(&cluster.members(), 3, rng));
            cluster.await_leader();
        }
        cluster.cut_off(&[]);
        cluster.write(1);
        assert_eq!(cluster.await_convergence(), [1]);
    });
}

#[test]
fn replication_uses_a_bounded_number_of_messages() {
    over_seeds(20, 3, |cluster, _| {
        cluster.await_leader();
        cluster.run(SECOND);
        let (before, _) = cluster.sim.messages();
        let entries = 10;
        for value in 0..entries {
            assert_eq!(cluster.write(value), value as usize);
        }
        let (after, _) = cluster.sim.messages();
        // The MIT test allows (n + 1 + 2) · 3 RPCs, and each RPC is two messages.
        assert!(after - before <= (entries + 1 + 2) * 3 * 2, "{}", after - before);
        cluster.run(SECOND);
        let (idle_from, _) = cluster.sim.messages();
        cluster.run(SECOND);
        let (idle_to, _) = cluster.sim.messages();
        assert!(idle_to - idle_from <= 60 * 2, "{} in an idle second", idle_to - idle_from);
        assert_eq!(cluster.await_convergence(), (0..entries).collect::<Vec<_>>());
    });
}

#[test]
fn writes_commit_while_a_follower_disconnects_and_rejoins() {
    over_seeds(30, 3, |cluster, _| {
        let leader = cluster.await_leader();
        cluster.write(1);
        let follower = cluster.others(leader)[0];
        cluster.cut_off(&[follower]);
        cluster.write_all(2..=6);
        cluster.run(SECOND);
        cluster.cut_off(&[]);
        cluster.write_all(7..=9);
        let journal = cluster.await_convergence();
        // A write may have been retried if the follower's return interrupted it.
        let mut once = journal.clone();
        once.dedup();
        assert_eq!(once, (1..=9).collect::<Vec<_>>());
    });
}

#[test]
fn write_does_not_commit_without_a_majority() {
    over_seeds(30, 5, |cluster, _| {
        // Several candidates may compete in the first election.
        cluster.run(SECOND);
        let leader = cluster.await_leader();
        cluster.write(1);
        cluster.cut_off(&cluster.others(leader)[..3]);
        // The leader steps down without a majority, so the outcome of the write is unknown.
        let answer = cluster.ask(leader, Request::Write(2), 2 * SECOND);
        assert_matches!(answer, Some(Ok(Err(Error::Deposed))));
        cluster.cut_off(&[]);
        cluster.write(3);
        let journal = cluster.await_convergence();
        assert!(journal.starts_with(&[1]) && journal.contains(&3), "{journal:?}");
    });
}

#[test]
fn concurrent_writes_each_return_their_own_index() {
    over_seeds(30, 3, |cluster, _| {
        let leader = cluster.await_leader();
        let mut asked: Vec<_> =
            (0..100).map(|value| (cluster.submit(leader, value), value)).collect();
        let mut places = Vec::new();
        while let Some(completion) = cluster.poll(cluster.sim.now() + SECOND) {
            let Ok(Ok(Reply::Written { output, .. })) = completion.outcome else {
                panic!("{completion:?}");
            };
            let index = asked.iter().position(|(id, _)| *id == completion.request).unwrap();
            places.push((output, asked.swap_remove(index).1));
        }
        assert!(asked.is_empty());
        places.sort_unstable();
        let journal = cluster.await_convergence();
        let expected: Vec<_> = journal.into_iter().enumerate().collect();
        assert_eq!(places, expected);
    });
}

#[test]
fn rejoining_leader_discards_its_uncommitted_entries() {
    over_seeds(30, 3, |cluster, _| {
        cluster.write(101);
        let first = cluster.await_leader();
        cluster.cut_off(&[first]);
        cluster.submit_all(first, [102, 103, 104]);
        cluster.await_leader();
        cluster.write(203);
        let second = cluster.await_leader();
        cluster.cut_off(&[second]);
        cluster.sim.inject(&Fault::Heal).unwrap();
        cluster.cut_off(&[second]);
        cluster.await_leader();
        cluster.write(304);
        cluster.cut_off(&[]);
        cluster.write(405);
        assert_eq!(cluster.await_convergence(), [101, 203, 304, 405]);
    });
}

#[test]
fn long_divergent_logs_are_repaired_quickly() {
    over_seeds(10, 5, |cluster, rng| {
        cluster.write(1);
        for round in 0..6 {
            // A leader with only one follower appends fifty entries that are never committed.
            let leader = cluster.await_leader();
            let mut others = cluster.others(leader);
            rng.shuffle(&mut others);
            let (with_leader, without) = others.split_at(1);
            let minority = vec![leader, with_leader[0]];
            cluster.cut_off(&[]);
            cluster.inject(&Fault::Partition { groups: vec![minority.clone(), without.to_vec()] });
            cluster.submit_all(leader, (1_000 + round * 100..).take(50));
            cluster.run(SECOND);
            cluster.cut_off(&minority);
            cluster.write_all((10_000 + round * 100..).take(50));
        }
        cluster.cut_off(&[]);
        let healed = cluster.sim.now();
        cluster.await_leader();
        cluster.write(2);
        let journal = cluster.await_convergence();
        let took = cluster.sim.now().since(healed);
        assert!(took < 2 * SECOND, "{took:?} to back up");
        assert_eq!(journal.iter().filter(|&&value| value >= 10_000).count(), 300);
        assert!(journal.iter().all(|&value| !(1_000..10_000).contains(&value)));
    });
}

#[test]
fn writes_survive_crashes_of_all_nodes() {
    over_seeds(30, 5, |cluster, rng| {
        for value in 0..8 {
            cluster.write(value);
            match rng.below(3) {
                0 => cluster.inject(&Fault::PowerLoss),
                1 => {
                    for id in cluster.members() {
                        cluster.crash(id);
                    }
                }
                _ => {
                    let leader = cluster.await_leader();
                    cluster.crash(leader);
                }
            }
            cluster.restart_all();
        }
        cluster.write(100);
        let mut journal = cluster.await_convergence();
        assert_eq!(journal.pop(), Some(100));
        // A write is retried if its reply was lost.
        journal.dedup();
        assert_eq!(journal, Vec::from_iter(0..8));
    });
}

/// The figure 8 scenario: leaders crash right after accepting a command, often before replicating it.
fn figure_8(seed: u64, links: LinkFault, rounds: u64) {
    let mut options = Options::seeded(seed);
    options.sync = Duration::from_micros(50)..=10 * MILLI;
    let mut cluster = SimCluster::with(5, config(), options);
    let mut rng = Rng::from_seed(seed);
    cluster.inject(&Fault::Links(links));
    let mut up = cluster.members().len();
    for round in 0..rounds {
        for leader in cluster.acting_leaders() {
            cluster.submit(leader, round);
            if up > 3 && rng.chance(700_000) {
                let wait = rng.span(Duration::ZERO..=8 * MILLI);
                cluster.run(wait);
                cluster.crash(leader);
                up -= 1;
            }
        }
        cluster.run(rng.span(MILLI..=250 * MILLI));
        if up < 4 || rng.chance(200_000) {
            let mut down = cluster.members();
            down.retain(|&id| cluster.sim.node(id).is_none());
            if let Some(&id) = rng.pick(&down) {
                cluster.restart(id);
                up += 1;
            }
        }
    }
    cluster.inject(&Fault::Links(LinkFault::default()));
    cluster.restart_all();
    cluster.write(u64::MAX);
    cluster.await_convergence();
    assert!(cluster.monitor.leaders().len() > 3, "{} leaders", cluster.monitor.leaders().len());
}

#[test]
fn figure_8_leader_churn_loses_no_committed_entry_over_many_seeds() {
    for seed in 0..60 {
        figure_8(seed, LinkFault::default(), 60);
    }
}

#[test]
fn figure_8_leader_churn_loses_no_committed_entry_on_an_unreliable_network() {
    let links = LinkFault {
        loss_ppm: 100_000,
        duplicate_ppm: 50_000,
        delay_ppm: 600_000,
        delay_max: 100 * MILLI,
    };
    for seed in 0..60 {
        figure_8(seed, links, 60);
    }
}

/// Without pre-vote, a partitioned node rejoins with a high term and disrupts the leader. The cluster must recover.
#[test]
fn cluster_recovers_after_a_node_rejoins_with_a_higher_term() {
    for seed in 0..30 {
        let mut cluster = SimCluster::new(5, plain(), seed);
        let leader = cluster.await_leader();
        let away = cluster.others(leader)[0];
        cluster.cut_off(&[away]);
        cluster.run(5 * SECOND);
        cluster.write(1);
        assert!(cluster.node(away).term() > cluster.node(leader).term());
        cluster.cut_off(&[]);
        cluster.run(SECOND);
        cluster.write(2);
        let journal = cluster.await_convergence();
        assert!(journal.contains(&1) && journal.contains(&2));
    }
}

#[test]
fn a_restarted_node_catches_up_over_thousands_of_entries() {
    over_seeds(3, 3, |cluster, _| {
        let leader = cluster.await_leader();
        let away = cluster.others(leader)[0];
        cluster.crash(away);
        cluster.submit_all(leader, 0..5_000);
        cluster.run(SECOND);
        cluster.restart(away);
        let (before, _) = cluster.sim.messages();
        assert_eq!(cluster.await_convergence().len(), 5_000);
        let (after, _) = cluster.sim.messages();
        assert!(after - before < 100, "{} messages to catch up", after - before);
    });
}

#[test]
fn same_seed_produces_the_same_run() {
    let run = |seed| {
        let mut cluster = SimCluster::new(5, config(), seed);
        let leader = cluster.await_leader();
        cluster.write_all(0..20);
        cluster.crash(leader);
        cluster.write(20);
        cluster.sim.digest()
    };
    assert_eq!(run(3), run(3));
    assert_ne!(run(3), run(4));
}
