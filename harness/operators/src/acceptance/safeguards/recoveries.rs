//! "A lost majority"

use anyhow::{bail, ensure};
use machines::{Exit, Tree};
use platform::thread::sleep;

use super::{AGE, Outcome, REFUSAL_TIMEOUT, Tester};
use crate::acceptance::{judge, same};
use crate::clients::Connection;
use crate::health;
use crate::program::Program;
use crate::site::{DATA, HostId, Id, SECOND};

/// Returns the command that recovers the cluster on `id`, and declares all nodes except `kept` lost.
fn command(tester: &Tester, id: Id, kept: &[(Id, HostId)]) -> String {
    let kept = Vec::from_iter(kept.iter().map(|it| it.0.to_string())).join(",");
    format!("{} --survivors {kept}", tester.inspection(id))
}

fn recover(tester: &Tester, (id, host): (Id, HostId), kept: &[(Id, HostId)]) -> Outcome {
    tester.run_on(host, &command(tester, id, kept)).map(drop)
}

/// Like [`recover`], but may first end the command at the earliest kill or failed sync that leaves the log changed. With
/// several survivors, the operator may then repeat it.
fn recover_barely(
    tester: &mut Tester,
    node @ (id, host): (Id, HostId),
    kept: &[(Id, HostId)],
) -> Outcome {
    let (fault, repeats) = (tester.rng.below(3), kept.len() > 1 && tester.rng.below(2) == 0);
    if fault == 0 {
        return recover(tester, node, kept);
    }
    let configuration = || {
        let output = tester.run_on(host, &tester.inspection(id))?;
        anyhow::Ok(output.lines().find(|it| it.starts_with("its configuration")).map(str::to_owned))
    };
    let (before, copy) = (configuration()?, tester.copy_directory(host)?);
    let (site, machine) = (&tester.site, tester.site.machine(host));
    for count in 0..1000 {
        machine.put(DATA, Some(&copy));
        let process = site.begin(host, &command(tester, id, kept));
        match fault {
            1 => process.kill_after_writes(Some(count)),
            _ => machine.fail_sync_after(Some(count)),
        }
        site.finish(&process);
        machine.fail_sync_after(None);
        if configuration()? != before {
            return if repeats { recover(tester, node, kept) } else { Ok(()) };
        }
    }
    bail!("the recovery never takes effect")
}

/// Makes the logs of the running nodes longer.
fn write(tester: &mut Tester) -> Outcome {
    sleep(AGE);
    tester.apply(|site, mut rng| {
        Connection::open(site, &site.contacts(0))?.touch(site, &format!("late-{:x}", rng.next()), 1)
    })?;
    sleep(AGE);
    Ok(())
}

/// Recovers one node while some of the others run. It must serve exactly if they are no majority.
pub(super) fn check_rivals(tester: &mut Tester) -> Outcome {
    let count = 3 + tester.rng.index(3);
    let members = tester.found(count)?;
    let (survivor @ (id, host), is_rivalled) = (members[0], tester.rng.below(2) == 0);
    let (stopped, running) = members.split_at(count - count / 2 - usize::from(is_rivalled));
    tester.stop_all(stopped);
    sleep(AGE);
    recover_barely(tester, survivor, &[survivor])?;
    if !is_rivalled {
        tester.start_listed(&[survivor]);
        tester.await_ready(host)?;
        return running.iter().try_for_each(|&(id, host)| {
            tester.kill(host);
            tester.expect_refusal(host, &tester.site.listing_line(id), &["declared"])
        });
    }
    let line = tester.site.listing_line(id);
    tester.expect_refusal(host, &line, &["still serving"])?;
    running.iter().try_for_each(|it| tester.await_ready(it.1))?;
    // The refusal must outlast the rivals, until the operator repeats the recovery.
    tester.stop_all(running);
    tester.expect_refusal(host, &line, &["still serving"])?;
    recover(tester, survivor, &[survivor])?;
    tester.start_listed(&[survivor]);
    tester.await_ready(host)
}

/// Recovers from two survivors, on the one with the shorter log or on both. A node must name the right survivor.
pub(super) fn check_survivors(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(5)?);
    let survivors @ [laggard, latest] = [members[0], members[1]];
    // The first client that connects by URL needs all nodes.
    write(tester)?;
    site.stop(laggard.1);
    write(tester)?;
    tester.stop_all(&members[1..]);
    let recovered = &survivors[..1 + tester.rng.index(2)];
    recovered.iter().try_for_each(|&it| recover_barely(tester, it, &survivors))?;
    let nodes = survivors.map(|(id, host)| site.start_once(host, &site.listing_line(id)));
    let exit = nodes[0].wait(REFUSAL_TIMEOUT);
    sleep(SECOND);
    let is_ready = site.is_ready(latest.1);
    nodes.iter().for_each(machines::Process::kill);
    let output = nodes.map(|it| site.finish_node(&it).output).concat();
    let advice = format!("`recover --survivors {0}` on n{0}", latest.0);
    ensure!(output.contains(&advice), "the survivors end with {exit:?}: {output}");
    ensure!(matches!(exit, Some(Exit::Code(1..))) || !is_ready, "a wrong recovery serves");
    recover(tester, latest, &[latest])?;
    tester.start_listed(&[latest]);
    tester.await_ready(latest.1)
}

/// Recovers the cluster from a copy that the other nodes have refused as old.
pub(super) fn check_old_copy(tester: &mut Tester) -> Outcome {
    let members = tester.found(3)?;
    let survivor @ (id, host) = members[0];
    let copy = tester.copy_directory(host)?;
    write(tester)?;
    tester.site.stop(host);
    tester.put_directory(host, "the copy", &copy);
    let line = tester.site.listing_line(id);
    tester.expect_refusal(host, &line, &["old copy"])?;
    tester.stop_all(&members[1..]);
    // An inspection changes nothing, and neither does a refused recovery.
    tester.run_on(host, &tester.inspection(id))?;
    let refused = command(tester, id, &members[1..]);
    let code = if tester.site.program == Program::Dlock { 75 } else { 1 };
    judge(&refused, tester.site.run(host, &refused), code, &["not among the nodes to keep"])?;
    ensure!(
        tester.site.machine(host).copy(&format!("{DATA}/recovering")).is_none(),
        "`{refused}` leaves a marker"
    );
    tester.expect_refusal(host, &line, &["an earlier time"])?;
    recover(tester, survivor, &[survivor])?;
    tester.start_listed(&[survivor]);
    tester.await_ready(host)
}

/// Recovers a node that the others had forgotten, and adds one of them again with its data. That node must exit.
pub(super) fn check_forgotten(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (survivor, (id, host)) = (members[0], members[1]);
    write(tester)?;
    site.stop(survivor.1);
    sleep(AGE);
    tester.expect(&format!("members forget {}", survivor.0), 0, &[])?;
    sleep(AGE);
    tester.stop_all(&members[1..]);
    recover(tester, survivor, &[survivor])?;
    tester.start_listed(&[survivor]);
    tester.await_ready(survivor.1)?;
    tester.start_listed(&members[2..]);
    let node = site.start_once(host, &site.listing_line(id));
    sleep(AGE);
    site.state().members = [survivor].into();
    site.run(0, &format!("members add {id}={}", site.address(host)));
    node.wait(REFUSAL_TIMEOUT);
    node.kill();
    let output = site.finish_node(&node).output;
    ensure!(output.contains("declared this node lost"), "the lost node prints {output}");
    same(
        "the survivor's own entry",
        health::roster(&site, survivor.1).contains_key(&survivor.0),
        true,
    )?;
    tester.await_ready(survivor.1)
}

/// Gives the id of a lost node to a new machine, which is killed just after it has stored the lineage. It must not take
/// the recovery for its own loss.
pub(super) fn check_reused_id(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (survivor, (id, _)) = (members[0], members[1]);
    tester.stop_all(&members);
    recover(tester, survivor, &[survivor])?;
    tester.start_listed(&[survivor]);
    tester.await_ready(survivor.1)?;
    let host = site.new_host();
    site.state().members = [survivor, (id, host)].into();
    let listed = site.run(0, &format!("members add {id}={} --timeout 1s", site.address(host)));
    ensure!(listed.output.contains("stays listed"), "`members add` prints {:?}", listed.output);
    // With `--join`, the node would fetch the roster first.
    let line = site.listing_line(id);
    let lacks_lineage = || match site.machine(host).copy(&format!("{DATA}/origin")) {
        Some(Tree::File(text)) => text.starts_with(b"undecided"),
        _ => true,
    };
    for writes in (0..1000).take_while(|_| lacks_lineage()) {
        site.empty(host);
        let node = site.start_once(host, &line);
        node.kill_after_writes(Some(writes));
        node.wait(AGE);
        node.kill();
        let ended = site.finish_node(&node);
        ensure!(ended.exit == Exit::Killed, "the new node exits: {}", ended.output);
    }
    site.start(host, &line);
    sleep(AGE);
    same("the refusal", site.host(host, |it| it.refusal.clone()), None)?;
    same("the new node's peers", site.metric(host, "cluster_net_peers"), Some(1))
}

/// Replaces a lost majority as if it were a single machine. `status` must name the procedure that applies instead.
pub(super) fn check_replaced_majority(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let lost = &members[..members.len().div_ceil(2)];
    tester.stop_all(lost);
    for &(id, host) in lost {
        site.empty(host);
        crate::acceptance::disks::rejoin(&site, id, host);
    }
    let code = site.program.negative_code();
    tester.eventually(|| tester.expect("status", code, &["A lost majority"])).map(drop)
}
