//! "Settings that must match"

use anyhow::ensure;
use cluster::NodeId;
use quorum::{Key, Level, Request};

use super::{Outcome, Tester, judge};
use crate::settings::with_other_setting;
use crate::site::{HostId, Id, SECOND, wait};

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
    ensure!(
        logged.any(|it| it.contains("differs") && it.contains(name)),
        "no peer logs that `{name}` differs"
    );
    tester.start(&[host])
}

/// Changes a setting of all nodes, and reverts that on all nodes but one. That node keeps running, but must not serve.
pub(super) fn check_straggler(tester: &mut Tester) -> Outcome {
    let (site, member @ (_, host)) = (tester.site.clone(), tester.any_member());
    let hosts = Vec::from_iter(site.members().into_values());
    let lines = Vec::from_iter(hosts.iter().map(|&it| site.host(it, |it| it.line.clone())));
    let restart = |is_chosen: &dyn Fn(HostId) -> bool, option: &str| {
        let chosen = Vec::from_iter(hosts.iter().zip(&lines).filter(|it| is_chosen(*it.0)));
        chosen.iter().for_each(|it| _ = site.stop(*it.0));
        chosen.iter().for_each(|(it, line)| site.start(**it, &format!("{line}{option}")));
    };
    restart(&|_| true, " --value-max 2");
    tester.start(&[])?;
    restart(&|it| it != host, "");
    check_rejects_writes(tester, member)?;
    restart(&|it| it == host, "");
    tester.start(&[])
}

/// Checks that a node is not ready and acknowledges no write, because no peer accepts its settings.
fn check_rejects_writes(tester: &mut Tester, (id, host): (Id, HostId)) -> Outcome {
    platform::thread::sleep(3 * SECOND);
    ensure!(!tester.site.is_ready(host), "n{id} is ready with its own settings");
    tester.apply(move |site, _| {
        let (store, node) = (super::store::store(site)?, NodeId::new(id));
        store.status(node).wait()?;
        (0..8).try_for_each(|key| {
            let request = Request::put(Key::latest(format!("alone-{key}")), "v").at(Level::One);
            let result = store.ask_node(node, request).wait();
            ensure!(result.is_err(), "n{id} acknowledges a write with its own settings");
            Ok(())
        })
    })
}
