//! "Settings that must match"

use super::{Outcome, Tester, judge};
use crate::settings::with_other_setting;
use crate::site::wait;

/// Restarts a node with another setting. It must exit and name the setting, and its peers must name it too.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, (_, host)) = (tester.site.clone(), tester.any_member());
    if site.members().len() < 3 {
        return Ok(());
    }
    site.stop(host);
    let line = site.host(host, |it| it.line.clone());
    let (line, name) = with_other_setting(&site, &line, &mut tester.rng);
    site.typed(host, format_args!("{} run {line}", site.program));
    let (start, ended) = (site.world.elapsed(), wait(&site.spawn_node(&site.machine(host), &line)));
    judge(&line, ended, 2, &[name, "correct the options of this node"])?;
    let peers = site.members().into_values().filter(|&it| it != host);
    let mut logged = peers.flat_map(|it| tester.log(it, start));
    anyhow::ensure!(
        logged.any(|it| it.contains("differs") && it.contains(name)),
        "no peer logs that `{name}` differs"
    );
    tester.start(&[host])
}
