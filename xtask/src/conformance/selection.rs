//! Selects the implementations, scenarios and runtimes that the arguments name.

use std::time::Duration;

use anyhow::bail;
#[cfg(feature = "processes")]
use cluster::command::say;
use failures::implementation::{Implementation, NODE_WORLDS, NoStart, Setting, World};
#[cfg(not(feature = "rivals"))]
use failures::implementations::RIVALS;
use failures::scenario;
use failures::suite::Selection;

use super::args::{Args, is_selected};

/// The error for a selection that results in no runs.
pub(super) const NO_SUPPORTED_SCENARIO: &str =
    "nothing was run: none of the implementations supports any of the scenarios";

/// Returns `true` if the selection needs no reference implementation, so that the default build can run it.
#[cfg(not(feature = "rivals"))]
pub(super) fn needs_no_rivals(names: &[String], rivals: bool) -> bool {
    !(rivals || names.iter().any(|name| RIVALS.contains(&name.as_str())))
}

/// Returns the implementations in `names`, or all if `names` is empty. Reference implementations are included if they
/// are named or `rivals` is set. Prints a notice for each that is not installed.
pub(super) fn select_implementations(
    names: &[String],
    rivals: bool,
) -> anyhow::Result<Vec<Implementation>> {
    let mut all = failures::implementations::all();
    #[cfg(not(feature = "rivals"))]
    assert!(needs_no_rivals(names, rivals), "this selection needs the `rivals` feature");
    #[cfg(feature = "rivals")]
    if rivals || !names.is_empty() {
        for (name, why) in rivals::absent() {
            if is_selected(names, name) {
                say!("skipped: {name}: {why}")?;
                if std::env::var_os("CI_REQUIRE_ENGINES").is_some() {
                    bail!("{name} is required here");
                }
            }
        }
        all.extend(rivals::all());
    }
    all.retain(|implementation| is_selected(names, implementation.name));
    Ok(all)
}

pub(super) fn select(args: &Args) -> anyhow::Result<Selection> {
    let mut implementations = select_implementations(&args.implementation, args.rivals)?;
    if args.world.is_empty() && !args.selects_net() {
        implementations.iter_mut().for_each(disable_net);
    }
    let scenarios = scenario::ALL
        .iter()
        .copied()
        .filter(|scenario| is_selected(&args.scenario, scenario.name))
        .collect();
    let mut worlds: Vec<World> = match (args.world.is_empty(), args.seed) {
        _ if args.quick || args.record_baselines => vec![World::Sim],
        // A seed only determines a run in the simulator.
        (true, Some(_)) => vec![World::Sim],
        _ => {
            World::ALL.into_iter().filter(|world| is_selected(&args.world, world.name())).collect()
        }
    };
    // Drop runtimes that no selected implementation supports, even if they were requested.
    worlds.retain(|world| implementations.iter().any(|one| one.worlds.contains(world)));
    #[cfg(feature = "processes")]
    check_namespaces(&implementations, &worlds)?;
    if let Some(nodes) = args.nodes {
        for implementation in &implementations {
            let world = implementation.worlds[0];
            let started = (implementation.start)(&Setting::new(world, nodes, 0));
            if let Err(invalid @ NoStart::Config(_)) = started {
                bail!(
                    "--nodes {nodes}: {} does not support this size: {invalid}",
                    implementation.name
                );
            }
        }
    }
    let seeds = implementations.iter().map(|it| args.seeds_of(it)).max().unwrap_or(0);
    Ok(Selection {
        implementations,
        scenarios,
        worlds,
        seeds: args.first_seed..args.first_seed + seeds,
        nodes: args.nodes,
        span: Duration::from_millis(args.scenario_time),
        span_real: Duration::from_millis(args.scenario_time_real),
        span_net: Duration::from_millis(args.scenario_time_net),
    })
}

/// Disables the slow `net` runtime for an implementation that can also run in the simulator.
fn disable_net(implementation: &mut Implementation) {
    if implementation.worlds.contains(&World::Sim) {
        implementation.worlds = NODE_WORLDS;
    }
}

/// Prints a notice if the `net` runtime is selected but namespaces are unavailable. Fails in that case if
/// `CI_REQUIRE_ENGINES` is set.
#[cfg(feature = "processes")]
fn check_namespaces(implementations: &[Implementation], worlds: &[World]) -> anyhow::Result<()> {
    let supports_net = |one: &Implementation| one.worlds.contains(&World::Net);
    if worlds.contains(&World::Net)
        && implementations.iter().any(supports_net)
        && let Err(why) = failures::processes::available()
    {
        say!("{why}: processes run {}", failures::processes::kind())?;
        if std::env::var_os("CI_REQUIRE_ENGINES").is_some() {
            bail!("namespaces are required here");
        }
    }
    Ok(())
}
