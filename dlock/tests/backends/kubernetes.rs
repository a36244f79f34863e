//! Tests of the `kubernetes:` backend. An API server is slow to start, so each test runs several scenarios.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use dlock::LockRequest;
use dlock::client::ErrorKind::{Busy, Denied, Invalid, Unavailable, Unsupported};
use dlock::client::suite;
use engines::{Etcd, Kubernetes, User, or_skip};
use serde_json::{Value, json};
use testkit::{LONG, eventually};

use crate::processes::{child, try_lock_in};
use crate::support::{await_waiters, connect, fails, ok, open, reports};
use crate::{mixed, processes, scheduler, server};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
const TRY_LOCK: &str = "processes::try_lock_process";

fn url_of(kubeconfig: &Path) -> String {
    format!("kubernetes:?kubeconfig={}", kubeconfig.display())
}

/// Starts an API server, and returns a URL for a user who has only the permissions that the manual lists.
fn start() -> Option<(Kubernetes, String)> {
    // The tests crash only processes, so they need no `fsync`.
    let cluster = Etcd::start(1, "--unsafe-no-fsync").and_then(|it| Kubernetes::start_on(it, ""));
    let cluster = or_skip(cluster)?;
    let url = url_of(&cluster.kubeconfig(User::Unprivileged).unwrap());
    eventually("the user is not refused", || {
        let error = dlock::connect(&url).wait().unwrap_err();
        (error.kind() == Denied).then(|| assert!(error.to_string().contains("leases"), "{error}"))
    });
    let manual = include_str!("../../../docs/backends.md");
    let verbs = manual.split_once("--verb=").unwrap().1.split_whitespace().next().unwrap();
    let verbs: Vec<_> = verbs.split(',').collect();
    let rule =
        json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs});
    let role = json!({"metadata": {"name": "dlock"}, "rules": [rule]});
    let binding = json!({
        "metadata": {"name": "dlock"},
        "roleRef": {"kind": "Role", "name": "dlock"},
        "subjects": [{"kind": "User", "name": "app"}],
    });
    cluster.request("POST", &format!("{RBAC}/roles"), &role.to_string()).unwrap();
    cluster.request("POST", &format!("{RBAC}/rolebindings"), &binding.to_string()).unwrap();
    eventually("the role has no effect", || dlock::connect(&url).wait().ok().map(drop));
    Some((cluster, url))
}

fn spec(cluster: &Kubernetes, lease: &str) -> Option<Value> {
    let lease = cluster.request("GET", &format!("{LEASES}/{lease}"), "").ok()?;
    Some(serde_json::from_str::<Value>(&lease).unwrap()["spec"].take())
}

#[test]
fn passes_the_suite() {
    let Some((mut cluster, url)) = start() else { return };
    suite::run(|| open(&url));
    processes::client_clocks_do_not_affect_leases(&url);
    abandoned_sessions_are_deleted(&cluster, &url);
    holder_notices_a_deleted_lease(&cluster, &url);
    foreign_lease_without_managed_fields_expires(&cluster, &url);
    configuration_errors_are_named(&cluster, &url);
    failed_token_refresh_reveals_no_secret(&cluster);
    long_queue_fits_into_a_lease(&url);
    every_write_is_visible_to_client_go(&cluster, &url);
    pod_uses_its_service_account(&cluster);
    lease_is_shared_with_client_go(&cluster, &url);
    server::notifications_survive_a_crash(&url, || cluster.server.restart().unwrap());
    role_with_too_few_verbs_never_leads(&cluster, &url);
}

#[test]
fn excludes_clients_of_the_previous_release() {
    let Some(program) = mixed::program() else { return };
    let Some((_cluster, url)) = start() else { return };
    mixed::clients_exclude_each_other(&program, &url);
}

#[test]
fn jobs_run_exactly_once() {
    let Some((mut cluster, url)) = start() else { return };
    scheduler::jobs_run_exactly_once(&url, || cluster.server.restart().unwrap());
}

/// No renewal is due during this test, so only the watch can report the deletion.
fn holder_notices_a_deleted_lease(cluster: &Kubernetes, url: &str) {
    for (name, waiters) in [("alone", 0), ("awaited", 1), ("session", 0)] {
        let (guard, other) = (ok(connect(url).lock(name)), connect(url));
        let _waiter = (waiters > 0).then(|| other.lock(name));
        await_waiters(&other, name, waiters);
        let session = spec(cluster, name).unwrap()["holderIdentity"].take();
        let lease = if name == "session" { session.as_str().unwrap() } else { name };
        cluster.request("DELETE", &format!("{LEASES}/{lease}"), "").unwrap();
        assert!(guard.lost().wait_for(LONG).is_some(), "{name}");
    }
}

fn foreign_lease_without_managed_fields_expires(cluster: &Kubernetes, url: &str) {
    let empty =
        cluster.request("POST", LEASES, &json!({"metadata": {"name": "empty"}}).to_string());
    let mut lease: Value = serde_json::from_str(&empty.unwrap()).unwrap();
    lease["spec"] = json!({"holderIdentity": "go", "leaseDurationSeconds": 5, "renewTime": "2020-01-01T00:00:00.000000Z"});
    let held = cluster.request("PUT", &format!("{LEASES}/empty"), &lease.to_string()).unwrap();
    assert!(!held.contains("managedFields"), "{held}");
    assert!(ok(connect(url).try_lock("empty")).is_none());
    eventually("the Lease never expires", || ok(connect(url).try_lock("empty")).map(drop));
}

fn role_with_too_few_verbs_never_leads(cluster: &Kubernetes, url: &str) {
    reports("doctor", url, 0, &["ok       permissions", "ok       TLS"]);
    for (missing, other) in [("delete", "patch"), ("patch", "delete")] {
        let verbs = ["get", "list", "watch", "create", "update", other];
        let rule =
            json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs});
        let role = json!({"metadata": {"name": "dlock"}, "rules": [rule]});
        cluster.request("PUT", &format!("{RBAC}/roles/dlock"), &role.to_string()).unwrap();
        let text = format!("cannot {missing}");
        eventually(&text, || {
            open(url).check_permissions().wait().err().filter(|it| it.to_string().contains(&text))
        });
        fails(connect(url).lock("verbs"), Denied, &text);
        reports("doctor", url, 77, &[&text, "needs the verbs"]);
    }
}

fn abandoned_sessions_are_deleted(cluster: &Kubernetes, url: &str) {
    let session = ok(open(url).open_session(Duration::from_secs(1)));
    let lease = format!("dlock-session-{session:016x}");
    assert!(spec(cluster, &lease).is_some());
    eventually("the session remains", || {
        open(url);
        spec(cluster, &lease).is_none().then_some(())
    });
    let backend = open(url);
    let lease = format!("dlock-session-{:016x}", ok(backend.start_timer(Duration::from_secs(1))));
    eventually("the timer remains", || {
        ok(backend.start_timer(Duration::from_secs(1)));
        spec(cluster, &lease).is_none().then_some(())
    });
}

/// The plugin returns an expired token for as long as the file `works` exists.
fn failed_token_refresh_reveals_no_secret(cluster: &Kubernetes) {
    let admin = cluster.kubeconfig(User::Admin).unwrap();
    let [works, edited] = ["works", "plugin.yaml"].map(|name| admin.with_file_name(name));
    let status =
        json!({"token": User::Admin.token(), "expirationTimestamp": "2000-01-01T00:00:00Z"});
    fs::write(&works, json!({"status": status}).to_string()).unwrap();
    let plugin = format!("exec: {{command: sh, args: [-c, 'cat {} # secret']}}", works.display());
    fs::write(&edited, fs::read_to_string(&admin).unwrap().replace("token: secret-admin", &plugin))
        .unwrap();
    let backend = open(&url_of(&edited));
    fs::remove_file(works).unwrap();
    fails(backend.read(vec!["a".into()]), Unavailable, "plugin");
}

fn long_queue_fits_into_a_lease(url: &str) {
    let client = connect(url).with_owner(&"o".repeat(1_024));
    let request =
        LockRequest::shared("long").with_value("v".repeat(1_024)).with_wait(Duration::ZERO);
    let mut guards = Vec::new();
    let refusal = loop {
        match client.acquire(request.clone()).wait() {
            Ok(guard) => guards.push(guard),
            Err(error) => break error,
        }
    };
    assert_eq!(refusal.kind(), Busy, "{refusal}");
    guards.into_iter().for_each(|guard| ok(guard.release()));
}

/// client-go compares the fields of `spec` with its last copy, but only the whole seconds of `renewTime`.
fn every_write_is_visible_to_client_go(cluster: &Kubernetes, url: &str) {
    let guard = ok(connect(url).lock("visible"));
    let mut seen = Vec::new();
    for value in 0..10 {
        ok(guard.publish(value.to_string()));
        let mut spec = spec(cluster, "visible").unwrap();
        spec["renewTime"] = spec["renewTime"].as_str().unwrap().split('.').next().into();
        assert!(!seen.contains(&spec), "{spec} was seen before");
        seen.push(spec);
    }
}

fn configuration_errors_are_named(cluster: &Kubernetes, url: &str) {
    let admin = cluster.kubeconfig(User::Admin).unwrap();
    let (text, edited) = (fs::read_to_string(&admin).unwrap(), admin.with_file_name("edited"));
    for (right, wrong, kind, message) in [
        ("secret-admin", "secret-wrong", Denied, "Unauthorized"),
        ("ca.crt", "other.crt", Denied, "certificate"),
        ("localhost", "127.0.0.1", Denied, "certificate"),
        ("ca.crt", "missing.crt", Invalid, "missing.crt"),
        ("{token: secret-admin}", "secret-admin", Invalid, "line 5"),
        (
            "token: secret-admin",
            "exec: {command: sh, args: [-c, 'echo secret; false']}",
            Denied,
            "plugin",
        ),
    ] {
        fs::write(&edited, text.replace(right, wrong)).unwrap();
        fails(dlock::connect(&url_of(&edited)), kind, message);
    }
    fs::write(&edited, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    let missing = connect(&format!("{}&namespace=missing", url_of(&edited)));
    fails(missing.lock("a"), Invalid, "\"missing\" not found");
    for (url, kind, message) in [
        (format!("{url}&namespace=kube-system"), Denied, "kube-system"),
        (format!("{url}&namespace=a/../b"), Invalid, "a/../b"),
        (format!("{url}&context=other"), Invalid, "other"),
        (format!("{url}.none"), Invalid, ".none"),
        (url.replace('?', "//app:secret@default?"), Invalid, "namespace="),
    ] {
        fails(dlock::connect(&url), kind, message);
    }
}

/// Mounts a service account at its usual path, in a private mount namespace.
fn pod_uses_its_service_account(cluster: &Kubernetes) {
    let unshare = ["unshare", "--map-root-user", "--mount"];
    if !Command::new(unshare[0])
        .args(&unshare[1..])
        .arg("true")
        .status()
        .is_ok_and(|it| it.success())
    {
        return println!("skipped: the service account of a pod, which needs mount namespaces");
    }
    let mount = "account=/var/run/secrets/kubernetes.io/serviceaccount && mount -t tmpfs none /var/run && \
        mkdir -p $account && cp ca.crt $account && printf %s \"$TOKEN\" >$account/token && \
        printf kube-public >$account/namespace && exec \"$0\" \"$@\"";
    let mut pod = child(&[&unshare[..], &["sh", "-c", mount]].concat(), TRY_LOCK, "kubernetes:");
    pod.current_dir(cluster.server.home())
        .env_remove("KUBECONFIG")
        .env("TOKEN", User::Admin.token());
    pod.env("KUBERNETES_SERVICE_HOST", "localhost");
    pod.env("KUBERNETES_SERVICE_PORT", cluster.server.port().to_string());
    assert!(try_lock_in(pod));

    let mut outside = child(&[], TRY_LOCK, "kubernetes:?namespace=kube-public");
    outside.env("KUBECONFIG", cluster.kubeconfig(User::Admin).unwrap());
    assert!(!try_lock_in(outside));
}

/// `kube-scheduler` elects its leader with client-go.
fn lease_is_shared_with_client_go(cluster: &Kubernetes, url: &str) {
    const TTL: Duration = Duration::from_secs(4);
    let holder = || spec(cluster, "shared")?["holderIdentity"].as_str().map(str::to_owned);
    let is_foreign = |holder: &String| !holder.starts_with("dlock-");
    let client = connect(url);
    let first = ok(client.lock("shared"));
    let Some(mut rival) = or_skip(cluster.candidate("shared")) else { return };

    // client-go takes a released lock, and then excludes dlock.
    assert!(!is_foreign(&holder().unwrap()));
    let first_token = first.token();
    ok(first.release());
    let identity = eventually("client-go does not lead", || holder().filter(is_foreign));
    let request = LockRequest::exclusive("shared").with_wait(Duration::ZERO);
    fails(client.acquire(request), Busy, &identity);
    fails(client.force_release("shared"), Unsupported, "not a dlock client");
    assert_eq!(ok(client.election("shared").leader()).unwrap().owner, identity);

    // A waiter changes the Lease without disturbing client-go, and takes over when client-go's lease expires.
    let waiter = client.with_ttl(TTL).lock("shared");
    await_waiters(&client, "shared", 1);
    let renewed = |spec: Option<Value>| spec.map(|mut spec| spec["renewTime"].take());
    let before = renewed(spec(cluster, "shared"));
    eventually("client-go stops", || (renewed(spec(cluster, "shared")) != before).then_some(()));
    assert_eq!(holder(), Some(identity));
    rival.crash();
    let guard = ok(waiter);
    assert!(guard.token() > first_token);

    // Renewals exclude client-go for longer than one lease. A busy machine may miss one, which is a legitimate loss.
    let _rival = cluster.candidate("shared").unwrap();
    let loss = guard.lost().wait_for(2 * TTL).map(|error| error.to_string());
    assert!(loss.as_ref().is_none_or(|it| !it.contains("by force")), "{loss:?}");
    let holder_now = holder().unwrap_or_default();
    assert!(guard.check().is_err() || !is_foreign(&holder_now), "two holders");
    drop(guard);
    eventually("client-go does not lead", || holder().filter(is_foreign));
    assert!(client.try_lock("shared").wait_for(LONG).unwrap().unwrap().is_none());
}
