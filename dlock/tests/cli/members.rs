//! Tests of membership changes, and of recovery after a majority is lost.

use std::process::{Command, Stdio};

use testkit::{Ports, Process, ProcessExt, Signal, eventually};

use crate::{DLOCK, run};

/// A cluster of up to four nodes in temporary directories.
struct Service {
    directory: tempfile::TempDir,
    ports: Ports,
    /// The length of the member list that is passed to nodes and clients.
    count: u16,
    /// Whether the lock commands use `--url` instead of `--nodes`.
    by_url: bool,
}

impl Service {
    fn new(count: u16) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        Self { directory, ports: Ports::reserve(4).expect("free ports"), count, by_url: false }
    }

    fn nodes(&self) -> String {
        let named = |id| format!("{id}=127.0.0.1:{}", self.ports.first() + id - 1);
        (1..=self.count).map(named).collect::<Vec<_>>().join(",")
    }

    fn start(&self, id: u16) -> Process {
        run(id, &self.nodes(), &self.directory.path().join(id.to_string()))
    }

    fn command(&self, name: &str, words: &[&str]) -> Command {
        let mut command = Command::new(DLOCK);
        if self.by_url && matches!(name, "lock" | "locks") {
            command.args([name, "--url", &format!("dlock://{}", self.nodes())]);
        } else {
            command.args([name, "--cluster", "dev", "--nodes", &self.nodes()]);
        }
        command.args(words).stdin(Stdio::null());
        command
    }

    /// Retries a subcommand until it succeeds, and returns its standard output.
    #[track_caller]
    fn says(&self, name: &str, words: &[&str]) -> String {
        eventually(&format!("{name} {words:?} fails"), || {
            let output = self.command(name, words).output().expect("it starts");
            output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
        })
    }

    /// Acquires and releases a lock, and returns its fencing token.
    #[track_caller]
    fn token(&self) -> u64 {
        let said = self.says("lock", &["sea", "--", "sh", "-c", "echo $DLOCK_TOKEN"]);
        said.trim().parse().unwrap_or_else(|_| panic!("a token in {said:?}"))
    }

    /// Locks `sky` with a TTL longer than any test, and then kills the holder.
    fn lock_sky(&self) {
        let mut command = self.command("lock", &["--ttl", "30m", "sky", "--", "cat"]);
        let _holder = Process::start(command.stdin(Stdio::piped()));
        eventually("it is not locked", || self.sky());
    }

    /// Returns the owner and token of the lock `sky`, if it is held.
    #[track_caller]
    fn sky(&self) -> Option<[String; 2]> {
        let held = self.says("locks", &[]);
        let mut words = held.lines().find(|line| line.starts_with("sky "))?.split_whitespace();
        Some([words.nth(1)?.to_owned(), words.next()?.to_owned()])
    }
}

/// Grows a cluster from one node to three. The two new voters then keep serving its locks without the first node.
#[test]
fn readmit_adds_new_nodes_as_voters() {
    let mut service = Service::new(1);
    let alone = service.start(1);
    service.lock_sky();
    let (sky, token) = (service.sky(), service.token());
    drop(alone);
    service.count = 3;
    let first = service.start(1);
    let _others = [2, 3].map(|id| {
        let node = service.start(id);
        assert_eq!(service.says("readmit", &[&id.to_string()]), format!("n{id} counts\n"));
        node
    });
    drop(first);
    assert_eq!(service.sky(), sky);
    assert!(service.token() > token);
}

/// Two of three nodes are permanently lost. The survivor keeps all locks and issues greater tokens, and another node
/// then joins it.
#[test]
fn recover_restores_the_service_from_a_single_survivor() {
    for by_url in [false, true] {
        recover_from_a_single_survivor(&Service { by_url, ..Service::new(3) });
    }
}

fn recover_from_a_single_survivor(service: &Service) {
    let [first, second, third] = [1, 2, 3].map(|id| service.start(id));
    service.token();
    // With only two nodes up, each of them has every committed entry.
    drop(third);
    service.lock_sky();
    let (sky, token) = (service.sky(), service.token());
    let recover = |id: &str, words: &[&str]| {
        let mut command = Command::new(DLOCK);
        command.args(["recover", "--id", id, "--nodes", "1,2,3", "--data"]);
        let output = command.arg(service.directory.path().join("1")).args(words).output();
        let output = output.expect("it starts");
        let said = [&output.stdout[..], &output.stderr[..]].concat();
        (output.status.success(), String::from_utf8_lossy(&said).into_owned())
    };
    let (done, said) = recover("1", &["--survivors", "1"]);
    assert!(!done && said.contains("locked, expected nobody else"), "{said}");
    drop((first, second));
    let (done, said) = recover("2", &["--go-on-with", "2"]);
    assert!(!done && said.contains("is that of n1, expected that of n2"), "{said}");
    let (done, said) = recover("1", &[]);
    assert!(done && !said.contains("from now on"), "expected a dry run: {said}");
    let (done, said) = recover("1", &["--survivors", "1"]);
    assert!(done && said.contains("from now on with voters=(1:"), "{said}");
    let _first = service.start(1);
    assert_eq!(service.sky(), sky);
    assert!(service.token() > token);
    std::fs::remove_dir_all(service.directory.path().join("2")).expect("it was there");
    let _second = service.start(2);
    service.says("readmit", &["2"]);
    assert_eq!(service.sky(), sky);
}

/// Each command starts at a random node, so at least one of twelve starts at the hung node with 99 % probability.
#[test]
fn hung_member_does_not_block_its_own_removal() {
    let service = Service::new(3);
    let mut nodes = [1, 2, 3].map(|id| service.start(id));
    service.token();
    nodes[2].signal(Signal::STOP);
    service.token();
    for _ in 0..12 {
        let output = service.command("remove", &["3"]).output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn status_warns_of_a_member_without_an_address() {
    let mut service = Service::new(3);
    let warnings = |service: &Service| {
        eventually("no node leads", || {
            let output = service.command("status", &[]).output().expect("it starts");
            output.status.success().then(|| String::from_utf8_lossy(&output.stderr).into_owned())
        })
    };
    let nodes = [1, 2, 3].map(|id| service.start(id));
    eventually("a node does not count", || {
        (service.says("status", &[]).matches("yes").count() == 3).then_some(())
    });
    assert_eq!(warnings(&service), "");
    drop(nodes);
    service.count = 2;
    let _nodes = [1, 2].map(|id| service.start(id));
    assert!(warnings(&service).contains("a member has no address"));
}

#[test]
fn voter_that_the_majority_needs_is_not_forgotten_if_a_spare_omits_it() {
    let service = Service::new(4);
    let [first, _second, _third, spare] = [1, 2, 3, 4].map(|id| service.start(id));
    eventually("a node does not count", || {
        (service.says("status", &[]).matches("yes").count() == 4).then_some(())
    });
    service.says("remove", &["4"]);
    drop((first, spare));
    let all = service.nodes();
    let short = Vec::from_iter(all.split(',').filter(|it| !it.starts_with("3="))).join(",");
    let _spare = run(4, &short, &service.directory.path().join("4"));
    eventually("the spare does not start", || {
        (service.says("status", &[]).matches("no node took").count() == 1).then_some(())
    });
    let mut forget = service.command("members", &["forget", "3", "--timeout", "2s"]);
    assert!(!forget.output().expect("it starts").status.success());
    service.token();
}
