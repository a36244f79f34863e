//! Checks that the commands in the guide run successfully.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::markdown::pages;
use crate::root;

/// Returns every `cargo xtask …` command in the guide, without trailing comments.
fn commands() -> BTreeSet<String> {
    let mut commands = BTreeSet::new();
    for page in pages(&root().join("docs/guide")) {
        let text = fs::read_to_string(page).expect("the page can be read");
        for rest in text.split("cargo xtask ").skip(1) {
            let command = rest.split(['`', '\n', '#']).next().unwrap_or_default();
            commands.insert(command.trim().to_owned());
        }
    }
    commands
}

/// Conformance commands use a single simulated seed, because the test only checks that they run.
#[test]
fn each_command_runs() {
    // Skip the full suite, the demos and the guide generator, which other tests and CI already run.
    let left_out = ["conformance", "conformance --rivals", "demos", "guide"];
    let commands: Vec<String> =
        commands().into_iter().filter(|command| !left_out.contains(&command.as_str())).collect();
    assert!(commands.len() > 20, "only {commands:?} were found");
    for command in commands {
        let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
        xtask.args(command.split(' '));
        if command.starts_with("conformance -i") && !command.contains("--seed") {
            xtask.args(["--world", "sim", "--seeds", "1"]);
        }
        let output = xtask.output().expect("it can be started");
        let said = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&said));
    }
}
