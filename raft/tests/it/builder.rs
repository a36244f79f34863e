//! Tests of `Client::builder`.

use cluster::embed::{Builder, Error};
use raft::{Client, Config, Group};
use testkit::{LONG, Ports};

use crate::journal::Journal;
use crate::manual_cluster::n;
use crate::sim_cluster::MILLI;

fn builder() -> Builder<Config<Journal>> {
    Client::builder("journals", Config::default())
}

#[test]
fn builder_continues_in_the_directory_of_a_group() {
    let root = tempfile::tempdir().unwrap();
    let group = Group::builder(Journal::default()).directory(root.path()).start().unwrap();
    group.handle().with_timeout(LONG).write(7).wait().unwrap();
    group.shutdown();
    for expected in [&[7, 8][..], &[7, 8, 8]] {
        let (client, _nodes) = builder().directory(root.path()).start(3).unwrap();
        let client = client.with_timeout(LONG);
        client.write(8).wait().unwrap();
        assert_eq!(client.read_indexed(()).wait().unwrap().1, expected);
    }
}

#[test]
fn second_cluster_in_a_directory_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let _first = builder().directory(root.path()).start(3).unwrap();
    assert!(matches!(builder().directory(root.path()).start(3), Err(Error::Data(..))));
}

#[test]
fn invalid_server_settings_are_named() {
    let root = tempfile::tempdir().unwrap();
    let durable = || builder().directory(root.path());
    for (builder, nodes, named) in [
        (builder(), "1=127.0.0.1:7001", "directory"),
        (durable(), "127.0.0.1:7001", "ID=HOST:PORT"),
        (durable(), "2=127.0.0.1:7001", "n1"),
        (durable(), "1=127.0.0.1:7001,1=127.0.0.1:7002", "n1"),
    ] {
        let error = builder.serve(n(1), nodes).err().expect(nodes);
        assert!(matches!(error, Error::Invalid(_)) && error.to_string().contains(named), "{error}");
    }
}

#[test]
fn call_reports_that_the_nodes_were_dropped() {
    let (root, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(1).unwrap());
    let (on_threads, _) = builder().start(3).unwrap();
    let nodes = format!("1={}", ports.address(0));
    let (on_tcp, _) = builder().directory(root.path()).serve(n(1), &nodes).unwrap();
    for client in [on_threads, on_tcp] {
        let error = client.with_timeout(10 * MILLI).read(()).wait().unwrap_err();
        assert!(error.to_string().contains("was dropped"), "{error}");
    }
}

#[test]
fn joining_node_becomes_a_voter() {
    let (root, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(2).unwrap());
    let at = |name| builder().directory(root.path().join(name));
    let (client, _first) = at("1").serve(n(1), &format!("1={}", ports.address(0))).unwrap();
    let own = format!("1={},2={}", ports.address(0), ports.address(1));
    let _second = at("2").serve_with(n(2), &own, |it| it.join(ports.address(0))).unwrap();
    testkit::eventually("n2 votes", || {
        client.status(n(1)).wait().ok().filter(|it| it.configuration.votes(n(2)))
    });
}

#[test]
fn directory_with_data_that_the_nodes_would_overlook_is_refused() {
    let (root, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(1).unwrap());
    let at = |name| builder().directory(root.path().join(name));
    let nodes = format!("1={}", ports.address(0));
    let (on_threads, threads) = at("started").start(3).unwrap();
    let (on_tcp, server) = at("served/1").serve(n(1), &nodes).unwrap();
    for client in [on_threads, on_tcp] {
        client.with_timeout(LONG).write(7).wait().unwrap();
    }
    drop((threads, server));
    for (error, expected) in [
        (at("started").serve(n(1), &nodes).err(), "only `start`"),
        (at("started/n1").serve(n(1), &nodes).err(), "only `start`"),
        (at("served").start(3).err(), "only `serve`"),
        (at("served/1").start(3).err(), "only `serve`"),
        (at("started").start(1).err(), "at least 3"),
    ] {
        assert!(error.as_ref().is_some_and(|it| it.to_string().contains(expected)), "{error:?}");
    }
}
