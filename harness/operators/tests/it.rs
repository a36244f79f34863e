//! Checks that the simulated operator is reproducible, and that it finds planted bugs.

use std::process::Command;

use cluster::net::Bug;
use operators::{Plan, Program, Report, run, shrink};

/// The number of seeds within which the operator must find a planted bug.
const SEEDS: u64 = 10_000;

/// Returns the first plan that fails only if `bug` is planted. To save time, it runs only the plans that contain `step`.
fn hunt(program: Program, bug: Bug, step: &str) -> (Plan, Report) {
    let attempt = |sound: Plan| {
        let planted = sound.clone().with_bug(Some(bug));
        let report = run(&planted);
        (report.failure.is_some() && run(&sound).failure.is_none()).then_some((planted, report))
    };
    let plans = (0..SEEDS).map(|seed| Plan::draw(program, seed));
    let found = plans.filter(|plan| plan.to_string().contains(step)).find_map(attempt);
    found.unwrap_or_else(|| panic!("{SEEDS} seeds of {program} miss {bug:?}"))
}

#[test]
fn equal_seeds_give_equal_runs() {
    for program in Program::ALL {
        let [first, again, other] = [1, 1, 2].map(|seed| run(&Plan::draw(program, seed)));
        assert!(first.operations > 0, "{program}: {:?}", first.failure);
        assert_eq!((first.digest, first.transcript), (again.digest, again.transcript), "{program}");
        assert_ne!(first.digest, other.digest, "{program}");
    }
}

#[test]
fn runs_with_tls_scripts_or_an_embedded_cluster_are_reproducible() {
    let has_both = |report: &Report| {
        ["--redis", "--admins"].iter().all(|it| report.transcript[0].1.contains(it))
    };
    let [first, again] = [(); 2].map(|()| run(&Plan::draw(Program::Raft, 542)));
    assert!(has_both(&first), "{:?}", first.transcript[0]);
    assert_eq!(first.digest, again.digest);
    for seed in 0..8 {
        let [first, again] = [seed; 2].map(|it| operators::embedded::run(it, None));
        assert!(first.operations > 0, "seed {seed}: {:?}", first.failure);
        assert_eq!(first.digest, again.digest, "seed {seed}");
    }
}

#[test]
fn runs_of_the_lock_client_are_reproducible() {
    for seed in 0..8 {
        let [first, again] = [seed; 2].map(|seed| operators::lock_client::run(seed, None));
        assert!(first.operations > 0, "seed {seed}: {:?}", first.failure);
        assert_eq!(
            (first.digest, first.transcript),
            (again.digest, again.transcript),
            "seed {seed}"
        );
    }
}

/// These plans have exposed faults that fewer than one seed in a thousand reaches.
#[test]
fn plans_with_rare_combinations_pass() {
    for line in include_str!("plans.jsonl").lines() {
        let failure = run(&serde_json::from_str(line).expect("a plan")).failure;
        assert!(failure.is_none(), "{line}: {failure:?}");
    }
}

#[test]
fn embedded_application_can_be_killed_with_calls_to_a_stopped_server() {
    let failure = operators::embedded::run(427, None).failure;
    assert!(failure.is_none(), "{failure:?}");
}

#[test]
fn failure_shrinks_to_commands() {
    // The comma selects a recovery without a mistake that further procedures follow.
    let (plan, report) = hunt(Program::Raft, Bug::RecoversWithoutForgetting, "Recover,");
    let rule = report.failure.as_ref().map(|it| it.rule);
    let (_, shrunk) = shrink(plan, report);
    assert_eq!(shrunk.failure.as_ref().map(|it| it.rule), rule);
    let count = |text| shrunk.transcript.iter().filter(|(_, line)| line.contains(text)).count();
    assert_eq!(count("# procedure"), 1, "{:#?}", shrunk.transcript);
    assert!(count("$ raft recover --data /maps") > 0, "{:#?}", shrunk.transcript);
}

#[test]
fn command_prints_the_run_of_a_seed() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_operators"));
    let output =
        command.args(["--program", "bully", "--seed", "1", "--logs"]).output().expect("it runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}");
    for expected in ["$ bully run --id 1", "INFO started", "bully seed 1 passes"] {
        assert!(printed.contains(expected), "{expected} is missing: {printed}");
    }
}

#[test]
fn command_refuses_a_bug_of_another_program() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_operators"));
    command.args(["--program", "lock-client", "--plant", "FoundsUnasked", "--seeds", "1"]);
    let output = command.output().expect("it runs");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("does not apply to lock-client"));
}

#[test]
fn operator_finds_a_directory_of_an_earlier_cluster() {
    hunt(Program::Quorum, Bug::NeverNamesClusters, "Recreate");
}

#[test]
fn operator_finds_a_second_founding() {
    hunt(Program::Quorum, Bug::FoundsUnasked, "Swap+SwitchOn");
}

#[test]
fn operator_finds_an_unfinished_restore() {
    hunt(Program::Raft, Bug::RestoresUnmarked, "Restore+Interrupt");
}

#[test]
fn embedded_application_finds_an_unfinished_restore() {
    let run = |seed, bug| operators::embedded::run(seed, bug).failure;
    let (seed, failure) = (0..250)
        .find_map(|seed| Some((seed, run(seed, Some(Bug::RestoresUnmarked))?)))
        .expect("a seed catches the bug");
    assert_eq!(failure.rule, "an acknowledged write was lost", "seed {seed}: {failure}");
    assert!(run(seed, None).is_none(), "seed {seed} fails without the bug");
}

#[test]
fn operator_finds_a_hidden_voter() {
    hunt(Program::Raft, Bug::ForgetsUnchecked, "Add+Overlap(Remove)");
}

#[test]
fn operator_finds_a_mistyped_address_that_spreads() {
    hunt(Program::Raft, Bug::SpreadsEditedAddresses, "Restart+Mistype");
}

#[test]
fn operator_finds_a_replacement_that_never_joins() {
    hunt(Program::Raft, Bug::KeepsOldConnections, "Replace");
}

#[test]
fn operator_finds_a_recovery_on_the_wrong_survivor() {
    hunt(Program::Raft, Bug::FollowsAnySurvivor, "Recover+WrongMachine");
}

#[test]
fn operator_finds_survivors_that_recover_separately() {
    hunt(Program::Dlock, Bug::IgnoresRivals, "Recover+WrongMachine");
}

#[test]
fn operator_finds_a_replaced_machine_that_returns() {
    hunt(Program::Raft, Bug::AdmitsDoubles, "Replace+SwitchOn");
}

#[test]
fn operator_finds_a_replacement_that_founds_its_own_cluster() {
    hunt(Program::Raft, Bug::FoundsAlone, "OmitPeers");
}

#[test]
fn operator_finds_a_listed_node_of_another_cluster() {
    hunt(Program::Dlock, Bug::ListsForeignNodes, "FoundApart");
}

#[test]
fn operator_finds_a_recovery_that_displaces_a_changed_cluster() {
    hunt(Program::Raft, Bug::MissesUnknownRivals, "RecoverNeedlessly");
}

#[test]
fn operator_finds_a_member_that_elects_itself_alone() {
    hunt(Program::Bully, Bug::TrustsShortLists, "Restart+OmitPeers");
}

#[test]
fn operator_finds_an_entry_that_only_some_nodes_have_skipped() {
    hunt(Program::Raft, Bug::IgnoresSkips, "Excise+Skip");
}

#[test]
fn operator_finds_an_empty_initial_voter_that_founds_again() {
    hunt(Program::Raft, Bug::ConsultsOnlyFounders, "SoleFounder");
}

#[test]
fn operator_finds_lost_nodes_that_serve_after_they_reach_a_survivor() {
    hunt(Program::Raft, Bug::KeepsLostNodes, "Recover+SwitchOn");
}

#[test]
fn operator_finds_replacements_that_found_a_cluster_with_other_settings() {
    hunt(Program::Bully, Bug::FoundsWithOtherSettings, "Replace+EditList");
}

#[test]
fn operator_finds_a_forgotten_node_that_takes_writes() {
    hunt(Program::Quorum, Bug::WritesWhenForgotten, "RemoveLost+SwitchOn");
}
