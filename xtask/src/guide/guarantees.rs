//! Generates the table of each implementation's guarantees, with a counterexample for each disclaimed guarantee.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::bail;
use failures::checkers::guarantee::Guarantee;
use failures::implementation::{Implementation, World};
use failures::implementations;
use failures::scenario::Scenario;
use failures::suite::{self, Cell, Selection, Verdict};

/// The scenarios that are searched for counterexamples, in order.
const SCENARIOS: [&str; 7] = [
    super::fencing::SCENARIO,
    "minority-partition",
    "halves-partition",
    "clock-skew",
    "slow-links",
    "lossy-network",
    "every-request",
];
/// The number of seeds per scenario.
const SEEDS: u64 = 100;

/// A guarantee that an implementation does not claim, and a scenario that breaks it.
struct Example {
    implementation: &'static str,
    guarantee: Guarantee,
    scenario: &'static str,
}

/// Returns two tables, for implementations with and without a leader, followed by the commands that show the
/// counterexamples. Each table has a row per guarantee and a column per implementation.
///
/// # Errors
///
/// Fails if a claim is violated, or if a disclaimed guarantee has no counterexample.
pub(crate) fn table() -> anyhow::Result<String> {
    let all = implementations::all();
    let mut examples = Vec::new();
    for implementation in &all {
        examples.append(&mut broken(implementation)?);
    }
    // Each command gets a single number, even if it shows counterexamples for several guarantees.
    let mut commands: Vec<(&str, &str)> = Vec::new();
    for Example { implementation, scenario, .. } in &examples {
        if !commands.contains(&(implementation, scenario)) {
            commands.push((implementation, scenario));
        }
    }
    let number = |implementation: &Implementation, guarantee| {
        let mut examples = examples.iter();
        let example = examples.find(|example| {
            (example.implementation, example.guarantee) == (implementation.name, guarantee)
        })?;
        let command = (example.implementation, example.scenario);
        commands.iter().position(|&other| other == command).map(|place| place + 1)
    };
    let mut text = String::new();
    let (leading, leaderless): (Vec<Implementation>, Vec<Implementation>) =
        all.into_iter().partition(|it| it.judges(Guarantee::ElectionSafety));
    for implementations in [&leading, &leaderless] {
        let names =
            implementations.iter().map(|implementation| format!(" `{}` |", implementation.name));
        writeln!(text, "| |{}", names.collect::<String>())?;
        writeln!(text, "|---|{}", ":-:|".repeat(implementations.len()))?;
        let applies = |guarantee| implementations.iter().any(|it| it.judges(guarantee));
        for guarantee in Guarantee::ALL.into_iter().filter(|&guarantee| applies(guarantee)) {
            write!(text, "| {guarantee} |")?;
            for implementation in implementations {
                match number(implementation, guarantee) {
                    _ if implementation.claims.contains(&guarantee) => write!(text, " ✓ |")?,
                    Some(number) => write!(text, " ○ {number} |")?,
                    None => write!(text, " |")?,
                }
            }
            text.push('\n');
        }
        text.push('\n');
    }
    for (place, (implementation, scenario)) in commands.iter().enumerate() {
        let number = place + 1;
        let options = format!("-i {implementation} -s {scenario} --counterexamples");
        writeln!(text, "{number}. `cargo xtask conformance {options}`")?;
    }
    Ok(text)
}

/// Returns a counterexample for each guarantee that `implementation` disclaims.
fn broken(implementation: &Implementation) -> anyhow::Result<Vec<Example>> {
    let mut examples: Vec<Example> = Vec::new();
    for scenario in SCENARIOS.iter().filter_map(|name| Scenario::named(name)) {
        if examples.len() == implementation.disclaims.len() {
            break;
        }
        let span = Duration::from_secs(6);
        let selection = Selection {
            implementations: vec![implementation.clone()],
            scenarios: vec![scenario],
            worlds: vec![World::Sim],
            seeds: 1..SEEDS + 1,
            nodes: None,
            span,
            span_real: span,
            span_net: span,
        };
        for Cell { verdict, .. } in suite::judge(&selection, &|| ())? {
            let Verdict::Judged { broken, counterexamples } = verdict else { continue };
            if let Some(broken) = broken.first() {
                bail!("{} breaks {}: {}", implementation.name, broken.guarantee, broken.what);
            }
            for found in counterexamples {
                if examples.iter().all(|example| example.guarantee != found.guarantee) {
                    let (implementation, scenario) = (implementation.name, scenario.name);
                    examples.push(Example { implementation, guarantee: found.guarantee, scenario });
                }
            }
        }
    }
    let shown = |guarantee| examples.iter().any(|example| example.guarantee == guarantee);
    match implementation.disclaims.iter().find(|&&guarantee| !shown(guarantee)) {
        Some(guarantee) => bail!("{}: no run breaks {guarantee}", implementation.name),
        None => Ok(examples),
    }
}
