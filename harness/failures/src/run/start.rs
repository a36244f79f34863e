//! Starts the cluster of a run.

use cluster::{Rng, Unsupported};

use crate::implementation::{Implementation, NoStart, World};
use crate::scenario::Scenario;
use crate::scenario::case::Case;
use crate::settings::{Settings, TRUSTING_DISKS};
use crate::system::SystemUnderTest;

/// Returns the random settings that the run of `case` uses for `implementation`.
///
/// # Errors
/// Returns [`NoStart`] if the cluster does not start.
pub fn settings(implementation: &Implementation, case: &Case) -> Result<Settings, NoStart> {
    if draws_settings(case) { Ok(start(implementation, case)?.1) } else { Ok(Settings::default()) }
}

fn draws_settings(case: &Case) -> bool {
    case.world == World::Sim && Scenario::named(&case.scenario).is_some_and(|it| it.draws_settings)
}

/// Starts the cluster of `case`.
pub(super) fn start(
    implementation: &Implementation,
    case: &Case,
) -> Result<(Box<dyn SystemUnderTest>, Settings), NoStart> {
    let loses_disks = Scenario::named(&case.scenario).is_some_and(|it| it.loses_disks);
    let mut seed = case.seed;
    loop {
        let mut subject = (implementation.start)(&case.setting())?;
        let settings =
            if draws_settings(case) { subject.draw_settings(seed)? } else { Settings::default() };
        if !loses_disks || settings.drawn.iter().all(|it| it.0 != TRUSTING_DISKS) {
            return Ok((subject, settings));
        }
        seed = Rng::from_seed(seed).next();
    }
}

/// Returns an error if `scenario` is not meant for `implementation` in `world`.
pub(super) fn check_applies(
    scenario: &Scenario,
    implementation: &Implementation,
    world: World,
) -> Result<(), Unsupported> {
    if scenario.applies_to(implementation.name, world) {
        return Ok(());
    }
    let reason = "it is meant for other implementations, or for the simulated world";
    Err(Unsupported { fault: scenario.name.to_owned(), reason })
}
