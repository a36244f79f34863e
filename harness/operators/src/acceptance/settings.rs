//! "Settings that must match"

use super::{Outcome, Tester, judge};
use crate::program::Program;
use crate::settings::with_other_setting;
use crate::site::{HostId, SECOND, wait};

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
    let start = site.world.elapsed();
    let is_first = site.program == Program::Quorum && tester.rng.below(2) == 0;
    let peers = Vec::from_iter(site.members().into_values().filter(|&it| it != host));
    peers.iter().filter(|_| is_first).for_each(|&it| _ = site.stop(it));
    let node = site.spawn_node(&site.machine(host), &line);
    if is_first {
        check_rejects_writes(tester, host)?;
        peers.iter().for_each(|&it| site.start(it, &site.host(it, |it| it.line.clone())));
    }
    let ended = wait(&node);
    judge(&line, ended, 2, &[name, "correct the options of this node"])?;
    let mut logged = peers.into_iter().flat_map(|it| tester.log(it, start));
    anyhow::ensure!(
        logged.any(|it| it.contains("differs") && it.contains(name)),
        "no peer logs that `{name}` differs"
    );
    tester.start(&[host])
}

/// Checks that the only running node acknowledges no write, because no peer has seen its settings.
fn check_rejects_writes(tester: &Tester, host: HostId) -> Outcome {
    platform::thread::sleep(2 * SECOND);
    for key in 0..4 {
        let put = format!("put --keyspace latest --quorum 1 --timeout 300ms alone-{key} v");
        let ended = wait(&tester.site.spawn_client(&put, &tester.site.address(host)));
        anyhow::ensure!(
            !ended.is_success(),
            "`{put}` succeeds before a peer has seen the settings"
        );
    }
    Ok(())
}
