//! The work that leaves the members unchanged: renewing certificates, and the commands for data and monitoring.

use machines::Exit;
use platform::thread::sleep;

use super::machines::{ALERT, pick_member};
use crate::operator::{Operator, Stalled};
use crate::program::Program;
use crate::site::{CLUSTER, SECOND, Site, wait};
use crate::{certificates, faults};

pub(super) fn perform(operator: &mut Operator) -> Result<(), Stalled> {
    let site = operator.site.clone();
    if site.has_tls {
        renew_certificate(operator);
        exceed_roles(operator)?;
    }
    match site.program {
        Program::Bully => follow_leader(&site),
        Program::Dlock => run(&site, "locks", 0).map(drop),
        Program::Raft => run(&site, "status", 0).map(drop),
        Program::Quorum => use_keys(operator),
    }?;
    rehearse_outage(operator)
}

/// Stops more and more nodes, checks the exit codes on which alerts rely, and starts the nodes again.
fn rehearse_outage(operator: &mut Operator) -> Result<(), Stalled> {
    let site = operator.site.clone();
    let mut hosts = Vec::from_iter(site.members().into_values());
    // Electors lead only while they have candidates.
    if hosts.len() < 3 || site.options.contains("--candidates") {
        return Ok(());
    }
    operator.rng.shuffle(&mut hosts);
    let (mut stopped, mut result) = (0, Ok(()));
    let negative = site.program.negative_code();
    for (down, status, usage) in [(1, 0, 0), (hosts.len() - 1, negative, 0), (hosts.len(), 69, 69)]
    {
        hosts[stopped..down].iter().for_each(|&host| _ = site.stop(host));
        stopped = down;
        sleep(ALERT);
        result = result.and_then(|()| run(&site, "status --timeout 1s", status).map(drop));
        if site.program == Program::Quorum {
            result = result.and_then(|()| run(&site, "usage --timeout 1s", usage).map(drop));
        }
    }
    hosts.iter().for_each(|&host| site.start(host, &site.host(host, |it| it.right_line.clone())));
    result.and(hosts.into_iter().try_for_each(|host| operator.await_ready(host)))
}

/// Replaces a node's certificate and its key, one after the other.
fn renew_certificate(operator: &mut Operator) {
    let (site, (id, host)) = (operator.site.clone(), pick_member(operator));
    for (path, file) in certificates::issue(&format!("n{id}.{CLUSTER}")) {
        site.note(format_args!("# {path} on db-{host} is renewed"));
        site.machine(host).put(&path, Some(&file));
        sleep(faults::short_or_long(&mut operator.rng));
    }
}

/// Types commands with certificates that lack the role. The check of the cluster's health would notice any effect.
fn exceed_roles(operator: &mut Operator) -> Result<(), Stalled> {
    let (site, (id, _)) = (operator.site.clone(), pick_member(operator));
    let own = match site.program {
        Program::Bully => format!("resign {id}"),
        Program::Raft => format!("members demote {id}"),
        Program::Dlock => format!("remove {id}"),
        Program::Quorum => "put steady-0 0".to_owned(),
    };
    for (user, command) in
        [(certificates::READER, own), (certificates::WRITER, format!("members move {id}=db-99:1"))]
    {
        site.typed(0, format_args!("sudo -u {user} {} {command}", site.program));
        let outcome = site.finish(&site.spawn_as(user, &command, &site.contacts(0)));
        site.ledger().compare(
            format_args!("the success of `{command}`"),
            outcome.is_success(),
            false,
        );
        if outcome.exit != Exit::Code(77) || !outcome.output.contains("lacks the role") {
            return Err(format!("`{command}` is not refused for its role"));
        }
    }
    Ok(())
}

/// Runs `command` once, and returns its output if it exits with `code`.
fn run(site: &Site, command: &str, code: u8) -> Result<String, Stalled> {
    let outcome = site.run(0, command);
    (outcome.exit == Exit::Code(code))
        .then_some(outcome.output)
        .ok_or_else(|| format!("`{command}` does not exit with code {code}"))
}

/// Checks the epochs that `bully watch` and `bully leader` print.
fn follow_leader(site: &Site) -> Result<(), Stalled> {
    // Electors lead only while they have candidates.
    if site.options.contains("--candidates") {
        return Ok(());
    }
    let (floor, watch) = (site.ledger().floor(), site.begin(0, "watch"));
    watch.wait(2 * SECOND);
    watch.kill();
    let output = wait(&watch).output + &run(site, "leader", 0)?;
    let leaders =
        Vec::from_iter(output.lines().filter_map(|line| line.split_once(" leads, epoch ")));
    leaders
        .iter()
        .for_each(|(node, epoch)| site.ledger().grant(floor, epoch.parse().unwrap_or(0), node));
    if leaders.len() < 2 { Err(format!("no leader is printed: {output}")) } else { Ok(()) }
}

/// Writes, reads, lists and deletes a new key with the commands of `quorum`.
fn use_keys(operator: &mut Operator) -> Result<(), Stalled> {
    let (site, name) = (&operator.site, format!("typed-{:x}", operator.rng.next()));
    let variants = [
        ("register", "--quorum all"),
        ("latest", "--expires-in 1h"),
        ("siblings", "--replace"),
        ("cell", "--if-absent"),
    ];
    let (keyspace, option) = variants[operator.rng.index(variants.len())];
    let key = format!("--keyspace {keyspace} {name}");
    run(site, &format!("put {key} first"), 0)?;
    run(site, &format!("put {option} {key} second"), u8::from(keyspace == "cell"))?;
    for (command, expected) in
        [("get", if keyspace == "cell" { "first" } else { "second" }), ("keys", &name)]
    {
        let output = run(site, &format!("{command} {key}"), 0)?;
        site.ledger().compare(command, output.lines().next(), Some(expected));
    }
    run(site, "usage", 0)?;
    run(site, &format!("del {key}"), 0)?;
    run(site, &format!("get {key}"), 1).map(drop)
}
