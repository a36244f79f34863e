//! Tests of the `memory:` backend, and of the client's behavior that needs no engine.

use dlock::client::{Call, Guard, suite};
use metrics_exporter_prometheus::PrometheusBuilder;
use testkit::{eventually, news};

use crate::processes::{child, child_url};
use crate::support::{await_waiters, connect, cycle, ok, open, reports};

#[test]
fn passes_the_suite() {
    suite::run(|| open("memory:"));
}

#[test]
fn names_separate_stores_and_the_program_refuses_them() {
    let _guard = ok(connect("memory:one").lock("a"));
    assert!(ok(connect("memory://one").try_lock("a")).is_none());
    assert!(ok(connect("memory:two").try_lock("a")).is_some());
    reports("locks", "memory:", 2, &["file:"]);
}

#[test]
fn long_queue_of_instant_tasks_drains() {
    let client = connect("memory:queue");
    let holder = ok(client.lock("a"));
    let task = |lock: Call<Guard>| Call::run(async { lock.await?.release().await });
    let tasks = Vec::from_iter((0..300).map(|_| task(client.lock("a"))));
    drop(holder);
    tasks.into_iter().for_each(ok);
    assert_eq!(ok(client.list()), []);
}

#[test]
fn generated_names_leave_bounded_state() {
    let url = "memory:generated";
    let held = ok(connect(url).lock("held"));
    // Each lock has its own client, as on the command line. 5,000 locks without a sweep have a probability of 2e-9.
    let tokens = Vec::from_iter((0..8_000).map(|job| cycle(&connect(url), &job.to_string())));
    assert!(ok(open(url).names(String::new(), usize::MAX)).len() < 6_500);
    let client = connect(url);
    assert_eq!([0, 7_999].map(|job| ok(client.inspect(job.to_string())).history.len()), [0, 1]);
    assert!(cycle(&client, "0") > tokens[7_999]);
    ok(held.release());
}

/// A recorder and a subscriber cover a whole process, so this test runs in a child.
#[test]
fn grants_waits_renewals_and_losses_are_reported() {
    let Some(url) = child_url() else {
        let output = child(&[], "memory::grants_waits_renewals_and_losses_are_reported", "memory:")
            .output()
            .unwrap();
        return assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    let recorder = PrometheusBuilder::new().install_recorder().unwrap();
    news::listen("dlock::client");
    let client = connect(&url);
    let (_first, second) = (ok(client.lock("sky")), client.lock("sky"));
    await_waiters(&client, "sky", 1);
    assert!(ok(client.try_lock("sky")).is_none());
    ok(client.force_release("sky"));
    let _second = ok(second);
    for series in [
        "acquisitions_total{outcome=\"granted\"} 2",
        "acquisitions_total{outcome=\"busy\"} 1",
        "wait_seconds_count 2",
        "renewal_seconds_count 1",
        "losses_total 1",
        "holds 1",
    ] {
        eventually(series, || {
            recorder.render().contains(&format!("dlock_client_{series}\n")).then_some(())
        });
    }
    for event in ["lock granted", "waiting for lock", "lock lost"] {
        eventually(event, || news::told(&[event, "sky"]));
    }
}
