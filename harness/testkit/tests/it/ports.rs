//! Tests that reservations are exclusive.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::process::Command;

use testkit::{Port, Ports};

/// Lists the ports that a child process must not get.
const TAKEN: &str = "TESTKIT_TAKEN";
/// Enough reservations to pass over the whole range.
const ROUNDS: usize = 4_000;

fn dev_numbers(ports: &Ports) -> [u16; 6] {
    [0, 1, 10_000, 10_001, 20_000, 20_001].map(|offset| ports.first() + offset)
}

/// Returns all ports that repeated reservations yield.
fn obtainable() -> BTreeSet<u16> {
    let singles = (0..ROUNDS).map(|_| Port::reserve().unwrap().address().port());
    let clusters = (0..ROUNDS / 2).flat_map(|_| dev_numbers(&Ports::reserve_dev(2).unwrap()));
    singles.chain(clusters).collect()
}

#[test]
fn another_process_gets_no_port_that_is_reserved_or_has_a_listener() {
    if let Ok(taken) = std::env::var(TAKEN) {
        let taken = BTreeSet::from_iter(taken.split(',').map(|it| it.parse().unwrap()));
        return assert_eq!(&obtainable() & &taken, BTreeSet::new());
    }
    let (single, block) = (Port::reserve().unwrap(), Ports::reserve(2).unwrap());
    let dev = Ports::reserve_dev(2).unwrap();
    let listener = TcpListener::bind(Port::reserve().unwrap().address()).unwrap();
    let taken =
        [single.address(), block.address(0), block.address(1), listener.local_addr().unwrap()];
    let taken = taken.iter().map(|it| it.port()).chain(dev_numbers(&dev));
    let mut other = Command::new(std::env::current_exe().unwrap());
    other.env(TAKEN, Vec::from_iter(taken.map(|it| it.to_string())).join(","));
    let output = other.arg("another_process_gets_no_port").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
}

#[test]
fn ports_avoid_the_ephemeral_range_and_the_ranges_of_scripts() {
    for port in obtainable() {
        assert!(!matches!(port, 12_000..=12_599 | 23_500..=23_524 | 32_768..), "{port}");
    }
}

#[test]
fn block_is_consecutive() {
    let ports = Ports::reserve(2).unwrap();
    let first = ports.first();
    assert_eq!(ports.nodes(), format!("1=127.0.0.1:{first},2=127.0.0.1:{}", first + 1));
}

#[test]
fn block_that_exceeds_the_range_is_refused() {
    assert!(Ports::reserve(u16::MAX).is_err());
}
