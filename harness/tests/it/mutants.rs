//! Tests the checkers by planting protocol bugs one at a time. The suite must catch each bug.
//!
//! `cargo xtask mutants` does this for every bug and from several starting seeds. These tests cover a few bugs per
//! pattern.

use harness::checkers::guarantee::Guarantee;
use harness::implementation::World;
use harness::mutants::{Caught, Planted, SEEDS, all, harmless, hunt};
use harness::run::{Options, run};
use harness::scenario::Scenario;

#[track_caller]
fn check(place: &str, name: &str, scenario: &str) -> Caught {
    let is_it = |planted: &Planted| planted.place == place && planted.name == name;
    let planted = all().into_iter().find(is_it).expect("the bug exists");
    let scenario = Scenario::named(scenario).expect("the scenario exists");
    let caught = hunt(&planted, &scenario, 1, SEEDS);
    let Some(caught) = caught else {
        panic!("{planted}: not caught by {} in {SEEDS} seeds", scenario.name)
    };
    caught
}

macro_rules! planted {
    ($($test:ident: $place:literal $name:literal $scenario:literal;)*) => {$(
        #[test]
        fn $test() {
            check($place, $name, $scenario);
        }
    )*};
}

planted! {
    bully_silence_is_victory: "bully" "SilenceIsVictory" "minority-partition";
    bully_highest_never_returns: "bully" "ReturnedHighestNeverChallenges" "leader-crash";
    bully_binding_forgotten: "bully" "ForgetsBindingOnBoot" "voters-restart";
    raft_reads_without_quorum: "raft" "ReadsWithoutQuorum" "minority-partition";
    raft_votes_before_durable: "raft" "VotesBeforeDurable" "slow-voters";
    bully_promise_to_itself: "bully" "PromiseToItself" "voters-restart";
    raft_checkpoint_forgets_vote: "raft" "CheckpointForgetsVote" "steady";
    dlock_snapshot_forgets_token: "dlock" "SnapshotForgetsToken" "steady";
    quorum_rewrite_forgets_hints: "quorum" "RewriteForgetsHints" "node-recovery";
    bully_grants_while_leaving: "bully" "GrantsWhileLeaving" "every-request";
    raft_remembers_one_answer: "raft" "RemembersOneAnswer" "every-request";
    dlock_renewal_shortens: "dlock" "RenewalShortens" "every-request";
    quorum_writes_at_store_quorum: "quorum" "WritesAtStoreQuorum" "every-request";
    quorum_local_counts_all: "quorum" "LocalCountsAll" "swarm";
    raft_truncates_always: "raft" "TruncatesAlways" "crash-cascade";
    dlock_token_kept_on_regrant: "dlock" "TokenKeptOnRegrant" "steady";
    dlock_release_by_anyone: "dlock" "ReleaseByAnyone" "steady";
    dlock_retry_counted_twice: "dlock" "RetryCountedTwice" "crash-cascade";
    quorum_no_tag_query: "quorum" "NoTagQuery" "steady";
    quorum_hints_overwrite: "quorum" "HintsOverwrite" "crash-cascade";
    quorum_ack_before_durable: "quorum" "AckBeforeDurable" "power-loss";
    quorum_forgets_before_durable: "quorum" "ForgetsBeforeDurable" "slow-voters";
    quorum_listing_skips_overflow: "quorum" "ListingSkipsOverflow" "every-request";
    quorum_sibling_reads_claim_too_much: "quorum" "SiblingReadsClaimLinearizable" "steady";
    dlock_retry_reports_full_lease: "dlock" "RetryReportsFullLease" "every-request";
    raft_forgets_own_vote_without_pre_vote: "raft" "ForgetsOwnVoteWithoutPreVote" "swarm";
    world_syncs_too_soon: "world" "SyncsTooSoon" "power-loss";
    world_keeps_torn_tails: "world" "KeepsTornTails" "torn-write";
}

/// For each pattern that grants leases, plants a bug that allows two holders at once.
#[test]
fn overlapping_leases_are_detected() {
    for (place, name, scenario) in [
        ("bully", "ReleasesTooSoon", "leader-crash"),
        ("dlock", "LeasesLostOnFailover", "crash-cascade"),
        ("raft", "LeaseNeverEnds", "drifting-partition"),
    ] {
        let caught = check(place, name, scenario);
        assert_eq!(caught.guarantee, Guarantee::LeaseExclusion, "{place} {name}");
    }
}

/// The violation includes the reason why a node failed to start, even when tracing is off.
#[test]
fn startup_failure_reports_its_reason() {
    let is_it = |planted: &Planted| planted.name == "CheckpointForgetsTail";
    let planted = all().into_iter().find(is_it).expect("the bug exists");
    let scenario = Scenario::named("shortened-logs").expect("the scenario exists");
    let refusal = (1..=SEEDS).find_map(|seed| {
        let (span, nodes) = (harness::suite::SPAN, None);
        let options = Options { world: World::Sim, seed, nodes, span, trace: false };
        let report = run(&planted.implementation, &scenario, &options).expect("it can be run");
        report.violations.into_iter().find(|it| it.guarantee == Guarantee::Availability)
    });
    let what = refusal.expect("a node with a truncated log fails to start").what;
    assert!(what.contains("record") && what.contains("entries from"), "{what}");
}

/// A planted change that violates no guarantee must not be reported as a bug.
#[test]
fn harmless_changes_are_not_flagged() {
    let changes = harmless();
    assert!(changes.len() >= 5);
    for planted in changes {
        for scenario in ["steady", "swarm"] {
            let scenario = Scenario::named(scenario).expect("the scenario exists");
            assert_eq!(hunt(&planted, &scenario, 1, 20), None, "{planted}");
        }
    }
}
