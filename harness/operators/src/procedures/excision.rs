//! "A command that no node can read", for a write that is made for this purpose.

use std::collections::BTreeMap;

use platform::thread::sleep;

use super::machines::{add, pick_member};
use super::recovery::last_entry;
use crate::clients::{self, Clients};
use crate::operator::{Operator, Stalled};
use crate::plan::Mistake;
use crate::site::{CALL_TIMEOUT, DATA, HostId, Id, SECOND, Site};

/// The state of a node after `recover --skip`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Deleted,
    Lags,
    InSnapshot,
}

pub(super) fn excise(operator: &mut Operator, clients: &mut Clients) -> Result<(), Stalled> {
    let (site, members) = (operator.site.clone(), operator.site.members());
    clients.stop();
    // The probe must be the last entry, but a node may still be serving a request of a killed application.
    sleep(CALL_TIMEOUT);
    let (begun, (_, laggard)) = (site.world.elapsed(), pick_member(operator));
    if members.len() > 2 && operator.rng.below(3) == 0 {
        site.stop(laggard);
    }
    clients::probe(&site)?;
    site.ledger().roll_back(begun);
    let committed = members.values().filter_map(|&host| site.metric(host, "cluster_committed"));
    let index = committed.max().ok_or("no node reports its commit index")?;
    members.values().for_each(|&host| _ = site.stop(host));

    let mut findings = skip_everywhere(operator, index);
    if let Some((&id, &omitted)) = members.iter().find(|it| !findings.contains_key(it.0)) {
        let has_entry = last_entry(&site, omitted, &inspection(&site, id)).get(1) >= Some(&index);
        start_all(&site);
        sleep(5 * SECOND);
        let serves_without =
            |(id, it): (&Id, &Finding)| *it == Finding::Deleted && site.is_ready(members[id]);
        if has_entry && site.is_ready(omitted) && findings.iter().any(serves_without) {
            site.ledger().fail("the replicas differ", format!("only n{id} has kept i{index}"));
        }
        if clients::probe(&site).is_ok() && operator.coin() {
            // The repair replaces the nodes that have exited.
            clients.start();
            return Ok(());
        }
        site.ledger().roll_back(begun);
        members.values().for_each(|&host| _ = site.stop(host));
        findings = skip_everywhere(operator, index);
    }
    if findings.values().any(|it| *it == Finding::Deleted) {
        findings.retain(|_, it| *it == Finding::InSnapshot);
        recover_from_latest(operator, findings.into_keys().map(|id| (id, members[&id])))?;
    }
    start_all(&site);
    let ready = site.members().into_values().try_for_each(|host| operator.await_ready(host));
    clients.start();
    ready.and((site.members().len()..3).try_for_each(|_| add(operator)))
}

fn inspection(site: &Site, id: Id) -> String {
    format!("recover --data {DATA} --id {id} --nodes {}", site.member_ids())
}

fn start_all(site: &Site) {
    for host in site.members().into_values() {
        site.start(host, &site.host(host, |it| it.right_line.clone()));
    }
}

/// Deletes the entry at `index` on the members. The result lacks a member on which the operator has not done so.
fn skip_everywhere(operator: &mut Operator, index: u64) -> BTreeMap<Id, Finding> {
    let (site, mut findings) = (operator.site.clone(), BTreeMap::new());
    for (id, host) in site.members() {
        let command = format!("{} --skip {index}", inspection(&site, id));
        if operator.slips(Mistake::Skip, &format!("`{command}` is skipped")) {
            continue;
        }
        if operator.slips(Mistake::Mistype, "the index has a further digit, and is then corrected")
        {
            site.run(host, &format!("{command}0"));
        }
        operator.rehearse(host, &command);
        let outcome = site.run(host, &command);
        let report =
            if outcome.is_success() { "deleted the entry at" } else { "there is no entry" };
        let finding = match &outcome.output {
            output if !output.contains(&format!("{report} i{index}")) => {
                site.ledger().fail("a command cannot be completed", outcome.output);
                continue;
            }
            output if output.contains("snapshot includes") => Finding::InSnapshot,
            output if output.contains("start it unchanged") => Finding::Lags,
            _ => Finding::Deleted,
        };
        findings.insert(id, finding);
    }
    findings
}

/// Makes the most recent of `candidates`, if any, the only survivor.
fn recover_from_latest(
    operator: &mut Operator,
    candidates: impl Iterator<Item = (Id, HostId)>,
) -> Result<(), Stalled> {
    let site = operator.site.clone();
    let latest =
        candidates.max_by_key(|&(id, host)| last_entry(&site, host, &inspection(&site, id)));
    let Some((id, host)) = latest else { return Ok(()) };
    operator.essential(host, &format!("{} --survivors {id}", inspection(&site, id)))?;
    site.state().members.retain(|&other, _| other == id);
    Ok(())
}
