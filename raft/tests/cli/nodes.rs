//! Tests of individual nodes: shutdown, restart and error reporting.

use std::process::Command;
use std::time::{Duration, Instant};

use testkit::{Ports, Process, ProcessExt, Signal, eventually};

use crate::limits::ask_in_time;
use crate::processes::{Nodes, answers, output, raft};

/// Without a leadership transfer, the followers would wait for the election timeout of at least four seconds.
#[test]
fn leader_transfers_leadership_on_sigterm() {
    let mut nodes = Nodes::start_with(&["--election-timeout", "4s"]).seeded();
    let leader = nodes.leader();
    let told = Instant::now();
    nodes.process(leader).signal(Signal::TERM);
    assert!(nodes.process(leader).wait().success());
    nodes.running[leader] = None;
    assert_ne!(nodes.leader(), leader);
    assert!(told.elapsed() < Duration::from_secs(4), "it took {:?}", told.elapsed());
    answers(nodes.fronts[(leader + 1) % 3], &["GET", "sky"], "blue");
}

/// Writes until the first segment of every log is deleted, so that only snapshots contain the first keys.
#[test]
fn compacted_writes_survive_a_full_cluster_restart() {
    let mut nodes = Nodes::start().seeded();
    answers(nodes.fronts[0], &["MSET", "sea", "green", "sun", "red"], "+OK");
    let mut client = nodes.connect(0);
    let long = "x".repeat(900_000);
    for _ in 0..80 {
        assert_eq!(ask_in_time(&mut client, &["SET", "long", &long]), "+OK");
    }
    let first = "journal/segment-00000000000000000001";
    eventually("the logs were not compacted", || {
        client.ask(&["SET", "short", "x"])?;
        (0..3).all(|place| !nodes.data(place).join(first).exists()).then_some(())
    });
    (0..3).for_each(|place| nodes.kill(place));
    (0..3).for_each(|place| nodes.boot(place));
    for (key, value) in [("sky", "blue"), ("sea", "green"), ("sun", "red"), ("short", "x")] {
        answers(nodes.fronts[1], &["GET", key], value);
    }
}

/// The error names the lock file, and the peers of the first process are not affected.
#[test]
fn a_second_process_in_a_directory_is_refused() {
    let mut nodes = Nodes::start().seeded();
    let ports = Ports::reserve(2).expect("free ports");
    let mut second = nodes.command(0);
    second.args(["--listen", &ports.address(0).to_string()]);
    let (ended, said) = output(with_option(second, "--redis", &ports.address(1).to_string()));
    assert_eq!(ended.status.code(), Some(1), "{said}");
    let lock = nodes.data(0).join("passport.lock");
    let locked = format!("{} is locked, expected nobody else", lock.display());
    assert!(said.contains(&locked), "{said}");
    answers(nodes.fronts[0], &["GET", "sky"], "blue");
    assert!(nodes.process(0).is_alive(), "the first exited");
    // The two remaining nodes form a majority only if they are still connected.
    nodes.kill(2);
    answers(nodes.fronts[1], &["SET", "sky", "grey"], "+OK");
}

/// The node catches up from its peers, so without a warning the operator might not notice the loss.
#[test]
fn node_warns_about_a_missing_journal() {
    let mut nodes = Nodes::start().seeded();
    nodes.kill(2);
    std::fs::remove_dir_all(nodes.data(2).join("journal")).expect("remove");
    let command = nodes.command(2);
    boot_until_logged(&mut nodes, command, "was started here before, but there is no journal");
    answers(nodes.fronts[2], &["GET", "sky"], "blue");
}

/// The entries that the node needs exist only in snapshots, which include a member that is missing from its `--nodes`.
#[test]
fn node_with_an_outdated_node_list_logs_the_missing_member() {
    // The unlisted node must not become leader, because its connections would be rejected and it would send no
    // snapshot.
    let mut nodes = Nodes::start_each(4, |place| {
        let patience = if place == 3 { "5s" } else { "150ms" };
        ["--snapshot-every", "10", "--election-timeout", patience].map(Into::into).into()
    })
    .seeded();
    nodes.kill(2);
    for number in 0..20 {
        answers(nodes.fronts[0], &["SET", "number", &number.to_string()], "+OK");
    }
    // Such a short log is compacted only by a restart.
    for place in [0, 1, 3] {
        nodes.kill(place);
        nodes.boot(place);
    }
    let named = nodes.named();
    let (short, _) = named.rsplit_once(',').expect("several");
    let command = with_option(nodes.command(2), "--nodes", short);
    let reason = "n4 is in the configuration, but not in this node's list";
    boot_until_logged(&mut nodes, command, reason);
    answers(nodes.fronts[2], &["GET", "number"], "19");
}

/// Starts the third node with `command`, and waits until the node logs `text`.
#[track_caller]
fn boot_until_logged(nodes: &mut Nodes, mut command: Command, text: &str) {
    let log = nodes.directory.path().join("log");
    command.stderr(std::fs::File::create(&log).expect("a file"));
    nodes.running[2] = Some(Process::start(&mut command));
    eventually(&format!("{text:?} was not logged"), || {
        std::fs::read_to_string(&log).expect("text").contains(text).then_some(())
    });
}

/// Replaces the value of `option` in `command`. Passing the option a second time would be an error.
fn with_option(command: Command, option: &str, value: &str) -> Command {
    let mut words: Vec<_> = command.get_args().map(ToOwned::to_owned).collect();
    let place = words.iter().position(|word| word == option).expect("the option");
    words[place + 1] = value.into();
    raft(words)
}

/// Without a majority, a command fails with the corresponding Redis error instead of blocking forever.
#[test]
fn node_without_a_leader_replies_clusterdown() {
    let mut nodes = Nodes::start().seeded();
    for place in [1, 2] {
        nodes.kill(place);
    }
    let mut redis = nodes.connect(0);
    let answer = redis.ask(&["GET", "sky"]).expect("a reply");
    assert!(answer.starts_with("-CLUSTERDOWN "), "{answer}");
    let answer = redis.ask(&["SET", "sky", "grey"]).expect("a reply");
    assert!(answer.starts_with("-CLUSTERDOWN ") || answer.starts_with("-UNKNOWN "), "{answer}");
    assert_eq!(redis.ask(&["PING"]).as_deref(), Some("+PONG"));
}

#[test]
fn status_lists_each_node_and_transfer_changes_the_leader() {
    let mut nodes = Nodes::start().seeded();
    let leader = nodes.leader();
    let to = (leader + 1) % 3;
    let moved = nodes.ask(&["transfer", "--to", &(to + 1).to_string()]);
    assert_eq!(moved, (true, format!("n{} leads\n", to + 1)));
    let (demoted, said) = nodes.ask(&["members", "demote", &(leader + 1).to_string()]);
    assert!(demoted, "{said}");
    assert!(said.contains(&format!("learners=({})", leader + 1)), "{said}");
    nodes.kill(leader);
    let (told, said) = nodes.ask(&["status"]);
    assert!(told, "{said}");
    let lines: Vec<_> = said.lines().collect();
    assert_eq!(lines.len(), 4, "{said}");
    assert!(lines[to + 1].contains(" leader "), "{said}");
    assert!(lines[leader + 1].contains("no node could serve"), "{said}");
}

/// The node checks its data directory after it has parsed all options, and before it opens any port.
#[test]
fn options_of_the_kubernetes_manifest_are_valid() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/kubernetes.yaml");
    let manifest = std::fs::read_to_string(path).expect(path).replace("$(ID)", "1");
    let lines = || manifest.lines().map(|line| line.trim_start_matches([' ', '#']));
    let options =
        lines().filter_map(|line| line.strip_prefix("- ")).filter(|it| it.starts_with("--"));
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = raft(["run"]);
    command.current_dir(&directory).args(options.map(|it| it.replace("=/data", "=missing")));
    for name in ["COORD_CLUSTER", "COORD_NODES"] {
        let value = lines().skip_while(|line| !line.ends_with(name)).nth(1);
        command.env(name, value.and_then(|it| it.strip_prefix("value: ")).expect(name));
    }
    let (_, said) = output(command);
    assert!(said.contains("data is missing, expected a directory"), "{said}");
}
