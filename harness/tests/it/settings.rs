//! Checks that the `swarm` scenario randomizes every configuration setting.

use std::collections::BTreeSet;

use harness::implementations;
use harness::run;
use harness::scenario::case::Case;
use harness::suite::SPAN;

use crate::common::{scenario_named, simulated};

/// The source of each pattern's `Config`.
const CONFIGS: [(&str, &str); 4] = [
    ("bully", include_str!("../../../bully/src/config.rs")),
    ("raft", include_str!("../../../raft/src/config.rs")),
    ("dlock", include_str!("../../../dlock/src/config.rs")),
    ("quorum", include_str!("../../../quorum/src/config.rs")),
];

/// Settings that are not randomized under their own names, each with a note on how it is covered instead.
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    ("bully", "mode", "bully-textbook"),
    ("raft", "witnesses", "raft-witness"),
    ("raft", "voters", "the membership scenarios change them"),
    ("raft", "textbook_elections", "its four parts are drawn"),
    ("quorum", "datacentres", "quorum-datacentres"),
    ("quorum", "levels", "quorum-datacentres"),
    ("quorum", "versioning", "quorum-clock"),
    ("quorum", "replication", "drawn with the quorums"),
    ("quorum", "read_quorum", "drawn with the quorums"),
    ("quorum", "write_quorum", "drawn with the quorums"),
];

/// Returns the names of the public builder methods in `source`, without `with_` or `without_`.
fn settings_in(source: &str) -> BTreeSet<&str> {
    let methods = source.split("pub fn ").skip(1).filter_map(|rest| rest.split_once('('));
    let builders = methods.filter(|(_, arguments)| {
        ["self", "mut self"].iter().any(|receiver| arguments.trim_start().starts_with(receiver))
    });
    let names = builders.map(|(name, _)| name).filter(|name| !name.starts_with("plant"));
    names.map(|name| name.trim_start_matches("without_").trim_start_matches("with_")).collect()
}

/// Returns the settings that a default run of `swarm` randomizes for the implementations of `pattern`.
fn drawn(pattern: &str) -> BTreeSet<&'static str> {
    let swarm = scenario_named("swarm");
    let mut names = BTreeSet::new();
    for implementation in implementations::all().iter().filter(|it| it.name.starts_with(pattern)) {
        for seed in 1..=implementation.seeds() {
            let options = simulated(seed, SPAN);
            let case = Case::draw(implementation, &swarm, &options);
            let settings = run::settings(implementation, &case).expect("drawn settings are valid");
            names.extend(settings.drawn.into_iter().map(|(name, _)| name));
        }
    }
    names
}

#[test]
fn swarm_scenario_randomizes_every_config_setting() {
    for (pattern, source) in CONFIGS {
        let mut covered = drawn(pattern);
        let exceptions = EXCEPTIONS.iter().filter(|(of, ..)| *of == pattern);
        covered.extend(exceptions.map(|(_, name, _)| name));
        let settings = settings_in(source);
        let missing: Vec<_> = settings.difference(&covered).collect();
        assert!(
            missing.is_empty(),
            "draw {missing:?} in harness/failures/src/settings/{pattern}.rs"
        );
        let unknown: Vec<_> = covered.difference(&settings).collect();
        assert!(unknown.is_empty(), "{pattern} has no settings {unknown:?}");
    }
}
