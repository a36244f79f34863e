//! Tests of the `file:` backend.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use dlock::backend::{Stored, Write};
use dlock::client::{ErrorKind, suite};
use dlock::{Client, FencingToken, LockRequest};
use testkit::{Process, eventually};

use crate::processes::{child, try_lock_in};
use crate::support::{connect, directory, fails, ok, open, reports};
use crate::{mixed, processes, scheduler};

fn cycle(client: &Client, request: LockRequest) -> FencingToken {
    let guard = ok(client.acquire(request));
    let token = guard.token();
    ok(guard.release());
    token
}

#[test]
fn passes_the_suite() {
    let (_directory, url) = directory();
    suite::run(|| open(&url));
    processes::killed_waiter_leaves_the_queue(&url);
    processes::client_clocks_do_not_affect_leases(&url);
}

#[test]
fn excludes_clients_of_the_previous_release() {
    let Some(program) = mixed::program() else { return };
    let (_directory, url) = directory();
    mixed::clients_exclude_each_other(&program, &url);
}

#[test]
fn jobs_run_exactly_once() {
    let (_directory, url) = directory();
    scheduler::jobs_run_exactly_once(&url, || {});
}

#[test]
fn damaged_log_is_refused_or_issues_a_greater_token() {
    let (directory, url) = directory();
    let client = connect(&url).with_owner("o");
    let guards = ["a", "b"].map(|name| ok(client.lock(name)));
    let path = directory.path().join("records");
    let intact = fs::read(&path).expect("the log exists");
    let flipped =
        (0..intact.len()).map(|at| [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat());
    let torn = [intact[..intact.len() - 5].to_vec(), [&intact[..], &[0; 100]].concat()];
    let mut opened = Vec::new();
    for damaged in flipped.chain(torn) {
        fs::write(&path, &damaged).expect("the log is writable");
        let client = dlock::connect(&url).wait();
        opened.push(client.is_ok());
        match client {
            Ok(client) => {
                assert!(cycle(&client, LockRequest::exclusive("c")) > guards[1].token());
                assert_eq!(ok(client.inspect("a")).holders.len(), 1);
            }
            Err(error) => assert!(error.to_string().contains("corrupt at byte"), "{error}"),
        }
    }
    assert!(
        opened.is_sorted() && opened.ends_with(&[true; 3]),
        "only the last frame may be damaged"
    );
}

#[test]
fn compaction_bounds_the_log_and_keeps_locks() {
    let (directory, url) = directory();
    let (writer, other) = (connect(&url).with_history(0), connect(&url));
    let held = ok(other.lock("held"));
    let large = LockRequest::all((0..64).map(|it| format!("{it:1000}")));
    let tokens: Vec<_> = (0..25).map(|_| cycle(&writer, large.clone())).collect();
    assert!(
        fs::metadata(directory.path().join("records")).expect("the log exists").len() < 2 << 20
    );
    assert_eq!(ok(open(&url).names(String::new(), 100)), ["held"]);
    assert!(cycle(&other, large) > tokens[24]);
    ok(held.release());
}

#[test]
fn files_get_the_permissions_of_a_shared_directory() {
    let (directory, url) = directory();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o770)).unwrap();
    let _guard = ok(connect(&url).lock("a"));
    let modes = fs::read_dir(&directory)
        .unwrap()
        .map(|it| it.unwrap().metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o660; 2]);
}

#[test]
fn calls_time_out_while_another_process_keeps_the_directory_locked() {
    let (directory, url) = directory();
    let (backend, blocker) = (open(&url), fs::File::open(&directory).unwrap());
    blocker.lock().unwrap();
    let write = backend.write(vec![Write::new("a".into(), 0, vec![1])], Vec::new());
    fails(write, ErrorKind::Unavailable, "keeps it locked");
    drop(blocker);
    assert_eq!(ok(backend.read(vec!["a".into()])), [Stored::default()]);
}

#[test]
fn deleted_log_is_an_error() {
    let (directory, url) = directory();
    let client = connect(&url);
    let _guard = ok(client.lock("a"));
    fs::remove_file(directory.path().join("records")).expect("the log exists");
    fails(client.lock("a"), ErrorKind::Engine, "No such file");
}

#[test]
fn thousands_of_locks_share_one_session() {
    let (directory, url) = directory();
    let client = connect(&url);
    let calls: Vec<_> = (0..2_000).map(|it| client.lock(it.to_string())).collect();
    let guards: Vec<_> = calls.into_iter().map(ok).collect();
    assert_eq!(ok(client.list()).len(), 2_000);
    assert_eq!(fs::read_dir(&directory).expect("it exists").count(), 2, "the log and one session");
    drop(guards);
    client.settle().wait();
    assert_eq!(ok(client.list()), []);
}

/// The holder's TTL is an hour.
#[test]
fn killed_holder_is_replaced_before_its_lease_expires() {
    let (_directory, url) = directory();
    let (client, holder) =
        (connect(&url), Process::spawn(child(&[], "processes::holder_process", &url)).unwrap());
    let first = eventually("the child holds nothing", || ok(client.inspect("held")).holders.pop());
    assert!(ok(client.try_lock("held")).is_none());
    let next = client.lock("held");
    drop(holder);
    assert!(ok(next).token() > first.token);
}

#[test]
fn lease_holds_in_another_time_namespace() {
    let unshare = ["unshare", "--map-root-user", "--time", "--fork", "--monotonic=86400"];
    if !Command::new(unshare[0])
        .args(&unshare[1..])
        .arg("true")
        .status()
        .is_ok_and(|it| it.success())
    {
        return println!("skipped: this user cannot create a time namespace");
    }
    let (_directory, url) = directory();
    assert!(try_lock_in(child(&[], "processes::try_lock_process", &url)));
    assert!(!try_lock_in(child(&unshare, "processes::try_lock_process", &url)));
}

#[test]
fn commands_that_read_create_nothing() {
    let (directory, url) = directory();
    for url in [format!("{url}/missing"), url] {
        reports("locks", &url, 0, &[]);
        reports("doctor", &url, 0, &["ok       permissions", "durability"]);
    }
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}
