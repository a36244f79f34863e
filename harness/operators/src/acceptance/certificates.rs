//! Checks the handling of certificates that are damaged, wrong, foreign or about to expire.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::ensure;
use machines::Tree;

use super::{Outcome, Tester, judge, same};
use crate::certificates;
use crate::site::{CLUSTER, HostId, Id, wait};

/// Damages a node's certificate file. The node must keep serving, and report the problem until it is repaired.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, (id, host)) = (tester.site.clone(), tester.any_member());
    let path = format!("/n{id}.{CLUSTER}.{}", ["pem", "key"][tester.rng.index(2)]);
    let Some(Tree::File(intact)) = site.machine(host).copy(&path) else {
        anyhow::bail!("{path} is missing")
    };
    let start = site.world.elapsed();
    let damaged = match tester.rng.below(4) {
        0 => None,
        1 => Some(Vec::new()),
        2 => Some(intact[..intact.len() / 2].to_vec()),
        // One byte more than a node reads.
        _ => Some([&intact[..], &vec![b'\n'; (1 << 20) + 1 - intact.len()]].concat()),
    };
    // An editor on Windows saves the repaired file.
    let text = str::from_utf8(&intact)?.replace('\n', "\r\n");
    let repaired = match tester.rng.below(2) {
        0 => format!("\u{feff}{text}").into_bytes(),
        _ => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    };
    let code = tester.status_code();
    for (contents, has_failed) in [(damaged, 1), (Some(repaired), 0)] {
        site.note(format_args!(
            "# {path} on db-{host} is {}",
            ["repaired", "damaged"][has_failed as usize]
        ));
        site.machine(host).put(&path, contents.map(Tree::File).as_ref());
        let table = tester.expect("status", code, &[])?;
        ensure!(!table.contains("certificate"), "`status` prints {table:?}");
        let metrics = tester.metrics(host)?;
        same(
            "the failure to reload",
            metrics.get("cluster_certificate_reload_failed"),
            Some(has_failed),
        )?;
        let expiry = metrics.get("cluster_certificate_expiry_timestamp_seconds").unwrap_or(0);
        let now = platform::unix_time().as_secs();
        ensure!(expiry > now, "the certificate expires at {expiry}");
    }
    tester.expect_log(host, start, &path, 2)?;
    ensure!(
        !tester.log(host, start).concat().contains("expires soon"),
        "a valid certificate causes a warning"
    );
    // A run may draw this test again.
    site.machine(host).put(&path, Some(&Tree::File(intact)));
    check_wrong_renewal(tester, id, host)?;
    check_expiry(tester, id, host)?;
    check_foreign_certificate(tester)
}

/// Gives a node the certificate of another node, or another authority. The node must keep its credentials.
fn check_wrong_renewal(tester: &mut Tester, id: Id, host: HostId) -> Outcome {
    let machine = tester.site.machine(host);
    let wrong = if tester.rng.below(2) == 0 {
        tester.site.note(format_args!("# db-{host} receives the certificate of n98"));
        let own = ["pem", "key"].map(|suffix| format!("/n{id}.{CLUSTER}.{suffix}"));
        let files = certificates::issue(&format!("n98.{CLUSTER}")).map(|it| it.1);
        Vec::from_iter(own.into_iter().zip(files))
    } else {
        tester.site.note(format_args!("# a new authority overwrites the old one on db-{host}"));
        vec![certificates::foreign_authority()]
    };
    let intact = Vec::from_iter(wrong.iter().map(|(path, _)| (path, machine.copy(path))));
    wrong.iter().for_each(|(path, file)| machine.put(path, Some(file)));
    let table = tester.expect("status", tester.status_code(), &[])?;
    ensure!(!table.contains("certificate"), "`status` prints {table:?}");
    let has_failed = tester.metrics(host)?.get("cluster_certificate_reload_failed");
    intact.iter().for_each(|(path, file)| machine.put(path, file.as_ref()));
    same("the failure to reload", has_failed, Some(1))
}

/// Renews a node's certificate. The node must report its expiry, and warn if that is less than two weeks away.
fn check_expiry(tester: &mut Tester, id: Id, host: HostId) -> Outcome {
    let (site, days) = (tester.site.clone(), [1, 13, 14, 90][tester.rng.index(4)]);
    let (machine, start, name) =
        (site.machine(host), site.world.elapsed(), format!("n{id}.{CLUSTER}"));
    // The node's own clock decides, which may be wrong.
    machine.set_clock_lag(Duration::ZERO);
    let expiry = platform::unix_time().as_secs() + days * 86_400 + 3_600;
    site.note(format_args!("# db-{host} receives a certificate for {days} more days"));
    let renewed = certificates::issue_until(&name, UNIX_EPOCH + Duration::from_secs(expiry));
    renewed.iter().for_each(|(path, file)| machine.put(path, Some(file)));
    tester.expect("status", tester.status_code(), &[])?;
    let reported = tester.metrics(host)?.get("cluster_certificate_expiry_timestamp_seconds");
    same("the expiry", reported, Some(expiry))?;
    let is_warning =
        |it: &String| it.contains("expires soon") && it.contains(&format!("days={days}"));
    same("the warning of the expiry", tester.log(host, start).iter().any(is_warning), days < 14)?;
    certificates::issue(&name).iter().for_each(|(path, file)| machine.put(path, Some(file)));
    tester.expect("status", tester.status_code(), &[]).map(drop)
}

fn check_foreign_certificate(tester: &Tester) -> Outcome {
    let (site, before) = (&tester.site, tester.total("cluster_net_refused_certificate"));
    certificates::provide_foreign(&site.machine(0), "guest");
    site.note("# a client has a certificate of another authority");
    judge(
        "status",
        wait(&site.spawn_as("guest", "status", &site.contacts(0))),
        77,
        &["certificate"],
    )?;
    ensure!(tester.total("cluster_net_refused_certificate") > before, "no node counts the refusal");
    Ok(())
}
