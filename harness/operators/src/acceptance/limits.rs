//! Checks that a node serves up to its limits, and refuses anything beyond them without effect.

use std::fmt::Debug;

use anyhow::ensure;
use cluster::call::Caller;
use cluster::{NodeId, Rng};
use dlock::reentrant::LockError;
use platform::thread::sleep;
use quorum::{Condition, Context, Key, Store, StoreError, Usage};

use super::redis::Client;
use super::{Outcome, Tester, locks, row, same};
use crate::clients::{Application, Connection};
use crate::program::Program;
use crate::redis;
use crate::site::{HostId, SECOND, Site, WITHOUT};

/// The lowest `--value-max`, in bytes.
const VALUE_MAX: usize = 1 << 20;

/// Restarts `hosts` with additional `options`, runs `check`, and restarts them as they were.
pub(super) fn with_options(
    tester: &mut Tester,
    hosts: &[HostId],
    options: &str,
    check: impl FnOnce(&mut Tester) -> Outcome,
) -> Outcome {
    let site = tester.site.clone();
    let lines = Vec::from_iter(hosts.iter().map(|&host| site.host(host, |it| it.line.clone())));
    let restart = |tester: &Tester, options: &str| {
        for (&host, line) in hosts.iter().zip(&lines) {
            site.stop(host);
            site.host(host, |it| it.line = format!("{line} {options}").trim_end().to_owned());
        }
        tester.start(hosts)
    };
    restart(tester, options)?;
    check(tester)?;
    restart(tester, "")
}

/// Connects as many clients as a node allows. It must refuse another one until they leave.
///
/// The site must have no nodes that are clients of each other.
pub(super) fn check_clients(tester: &mut Tester) -> Outcome {
    let ((id, host), max) = (tester.any_member(), tester.rng.within(2..=4));
    with_options(tester, &[host], &format!("--clients-max {max}"), |tester| {
        let site = tester.site.clone();
        let refusal = format!("{max} clients are connected");
        let is_refused = || {
            let table = site.run(0, "status").output;
            row(&table, &format!("n{id}")).map(|_| table.contains(&refusal))
        };
        let refusals = || site.metric(host, "cluster_net_refused_full").unwrap_or(0);
        let clients: Application = Application::start(&site, move |site| {
            let open = |_| Connection::open(site, &site.contacts(0));
            let _connections = (0..max).map(open).collect::<Outcome<Vec<_>>>()?;
            loop {
                sleep(60 * SECOND);
            }
        });
        // At first, a client may be refused while its connection for the discovery is still closing.
        sleep(3 * SECOND);
        let before = refusals();
        sleep(2 * SECOND);
        same("the refusals within the limit", refusals(), before)?;
        ensure!(is_refused()?, "`status` does not report that n{id} is full");
        ensure!(refusals() > before, "n{id} does not count the refusal");
        drop(clients);
        tester.eventually(|| same("whether the node is still full", is_refused()?, false))
    })
}

/// Like [`check_clients`], for the Redis port.
pub(super) fn check_redis_clients(tester: &mut Tester) -> Outcome {
    let ((_, host), max) = (tester.any_member(), tester.rng.within(1..=4));
    with_options(tester, &[host], &format!("--redis-clients-max {max}"), |tester| {
        tester.apply(move |site, _| {
            let open = |_| Client::open(site, host);
            let mut clients = (0..max).map(open).collect::<Outcome<Vec<_>>>()?;
            let ping = |client: &mut Client| same("PING", client.ask("PING")?, ["PONG"]);
            clients.iter_mut().try_for_each(ping)?;
            // A request could reset the connection before the refusal is read.
            let refusal = redis::Connection::open(site, host)?.receive(1)?;
            let expected = redis::Frame::Error("ERR max number of clients reached".to_owned());
            same("the greeting of a surplus client", refusal, [expected])?;
            clients.iter_mut().try_for_each(ping)?;
            clients.pop();
            sleep(SECOND);
            ping(&mut Client::open(site, host)?)
        })
    })
}

/// Sends the largest allowed value or name, and larger ones.
pub(super) fn check_sizes(tester: &mut Tester) -> Outcome {
    let hosts = Vec::from_iter(tester.site.members().into_values());
    match tester.site.program {
        Program::Bully => Ok(()),
        Program::Dlock => tester.apply(|site, _| check_names(site)),
        Program::Raft => with_options(tester, &hosts, "--value-max 1", |tester| {
            // With the smallest TCP window, a follower cannot fetch the value within the timeout of a command.
            let (_, leader) = tester.leader()?;
            tester.apply(move |site, rng| check_strings(Client::open(site, leader)?, rng))
        }),
        Program::Quorum => {
            // A value takes over 3 s on the slowest link.
            let options = format!("--value-max 1 --timeout 5s{WITHOUT}--timeout 1s");
            with_options(tester, &hosts, &options, |tester| {
                tester.apply(|site, rng| check_entries(site, rng))
            })
        }
    }
}

fn check_names(site: &Site) -> Outcome {
    let [locks] = locks::owners(site)?;
    let refused = locks.try_acquire("n".repeat(4 << 10), None).wait();
    ensure!(
        matches!(refused, Err(LockError::Refused(dlock::Error::TooLarge { .. }))),
        "a name of 4 KiB gives {refused:?}"
    );
    let lease = locks.try_acquire("n".repeat(3900), None).wait()?;
    Ok(locks.release_all(&lease).wait()?)
}

fn check_strings(mut client: Client, mut rng: Rng) -> Outcome {
    let (key, length) = (format!("large-{:x}", rng.next()), VALUE_MAX.to_string());
    client.ask(&format!("SETRANGE {key} {} x", VALUE_MAX - 2))?;
    same("APPEND", client.ask(&format!("APPEND {key} y"))?, [&*length])?;
    for command in [
        format!("APPEND {key} z"),
        format!("SETRANGE {key} {VALUE_MAX} z"),
        format!("SET {key} {}", "z".repeat(VALUE_MAX + 1)),
        format!("EVAL return(redis.call('SETRANGE',KEYS[1],{VALUE_MAX},'z')) 1 {key}-new"),
    ] {
        let reply = client.ask(&command)?.concat();
        ensure!(
            reply.contains("exceeds maximum allowed size"),
            "`{command:.40}` returns {reply:?}"
        );
    }
    same("STRLEN", client.ask(&format!("STRLEN {key}"))?, [&*length])?;
    same("the end of the value", client.ask(&format!("GETRANGE {key} -2 -1"))?, ["xy"])?;
    // Only the gap before a write counts towards the data of a script.
    for (target, expected) in [("KEYS[1]", "nil"), ("KEYS[1]..i", "too much data")] {
        let write = format!("redis.call('SETRANGE',{target},{},'z')", VALUE_MAX - 1);
        let reply = client.ask(&format!("EVAL for\ti=1,33\tdo\t{write}end 1 {key}"))?.concat();
        ensure!(reply.contains(expected), "33 times `{write}` returns {reply:?}");
    }
    same("DEL", client.ask(&format!("DEL {key} {key}1"))?, ["1"])
}

fn check_entries(site: &Site, mut rng: Rng) -> Outcome {
    let store = Store::new(Caller::over(site.connect(&site.contacts(0))?), 40 * SECOND);
    let name = format!("large-{:x}", rng.next());
    let (largest, half) = ("v".repeat(VALUE_MAX - name.len()), "v".repeat(VALUE_MAX / 2));
    let too_large = format!("{largest}v");
    match rng.below(3) {
        0 => {
            store.put(&*name, &*largest).wait()?;
            expect_too_large(store.put(&*name, &*too_large).wait())?;
            let found = store.get(&*name).wait()?.value.map(|it| it.as_bytes().len());
            same("the length of the value", found, Some(largest.len()))?;
            let usage = |&id| store.usage(NodeId::new(id)).wait();
            let usage = site.members().keys().map(usage).collect::<Result<Vec<_>, _>>()?;
            let has_it = |it: &Usage| it.large.first().is_some_and(|it| it.bytes_max == VALUE_MAX);
            ensure!(usage.iter().any(has_it), "no node reports the large value: {usage:?}");
            store.delete(&*name).wait()?;
        }
        1 => {
            expect_too_large(
                store.put_if(Key::cell(&name), &*too_large, Condition::Absent).wait(),
            )?;
            same("a refused cell", store.get(Key::cell(&name)).wait()?.value.is_some(), false)?;
        }
        _ => {
            store.replace(&name, &*half, Context::default()).wait()?;
            expect_too_large(store.replace(&name, &*half, Context::default()).wait())?;
            let siblings = store.siblings(&name).wait()?;
            same("the number of siblings", siblings.values.len(), 1)?;
            store.replace(&name, "small", siblings.context).wait()?;
        }
    }
    Ok(())
}

fn expect_too_large<T: Debug>(result: Result<T, StoreError>) -> Outcome {
    ensure!(
        matches!(result, Err(StoreError::Refused(quorum::Error::TooLarge { .. }))),
        "an entry above the limit gives {result:?}"
    );
    let message = result.err().map(|it| it.to_string()).unwrap_or_default();
    ensure!(message.contains("bytes, expected at most"), "{message:?} omits the limit");
    Ok(())
}
