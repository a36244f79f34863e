//! Who takes part: nodes that are added, and what is left to do when a majority is lost.

use std::process::{Command, Stdio};

use crate::dev::Process;
use crate::dev::wait::{eventually, first_port};
use crate::{DLOCK, run};

/// Up to three nodes, in directories that go away.
struct Service {
    directory: tempfile::TempDir,
    port: u16,
    /// How many there are, as everybody is told.
    count: u16,
}

impl Service {
    /// On ports from `from` on, see [`first_port`].
    fn new(from: u16, count: u16) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        Self { directory, port: first_port(from), count }
    }

    fn nodes(&self) -> String {
        let named = |id| format!("{id}=127.0.0.1:{}", self.port + id - 1);
        (1..=self.count).map(named).collect::<Vec<_>>().join(",")
    }

    fn start(&self, id: u16) -> Process {
        run(id, &self.nodes(), &self.directory.path().join(id.to_string()))
    }

    fn command(&self, name: &str, words: &[&str]) -> Command {
        let mut command = Command::new(DLOCK);
        command.args([name, "--cluster", "dev", "--nodes", &self.nodes()]).args(words);
        command.stdin(Stdio::null());
        command
    }

    /// What a command says, once it is content.
    #[track_caller]
    fn says(&self, name: &str, words: &[&str]) -> String {
        eventually(&format!("{name} {words:?} fails"), || {
            let output = self.command(name, words).output().expect("it starts");
            output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
        })
    }

    /// The token of a lock that is got now, and given back.
    #[track_caller]
    fn token(&self) -> u64 {
        let said = self.says("lock", &["sea", "--", "sh", "-c", "echo $DLOCK_TOKEN"]);
        said.trim().parse().unwrap_or_else(|_| panic!("a token in {said:?}"))
    }

    /// Locks `sky` for longer than any test runs, for a holder that dies.
    fn lock_sky(&self) {
        let mut command = self.command("lock", &["--ttl", "30m", "sky", "--", "cat"]);
        let _holder = Process(command.stdin(Stdio::piped()).spawn().expect("it starts"));
        eventually("it is not locked", || self.sky());
    }

    /// Who has locked `sky`, and with which token.
    #[track_caller]
    fn sky(&self) -> Option<[String; 2]> {
        let held = self.says("locks", &[]);
        let mut words = held.lines().find(|line| line.starts_with("sky "))?.split_whitespace();
        Some([words.nth(1)?.to_owned(), words.next()?.to_owned()])
    }
}

/// One node becomes three. They count: two of them go on without the first, with what it had locked.
#[test]
fn nodes_are_added_to_a_service() {
    let mut service = Service::new(12_600, 1);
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

/// Two of three are gone for good. The third goes on by itself, with all locks and greater tokens, and another one
/// joins it.
#[test]
fn a_node_goes_on_when_the_others_are_lost_for_good() {
    let service = Service::new(12_500, 3);
    let [first, second, third] = [1, 2, 3].map(|id| service.start(id));
    service.token();
    // With two left, each has all that is acknowledged.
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
    let (done, said) = recover("1", &["--go-on-with", "1"]);
    assert!(!done && said.contains("locked, expected nobody else"), "{said}");
    drop((first, second));
    let (done, said) = recover("2", &["--go-on-with", "2"]);
    assert!(!done && said.contains("is that of n1, expected that of n2"), "{said}");
    let (done, said) = recover("1", &[]);
    assert!(done && !said.contains("from now on"), "it was only looked at: {said}");
    let (done, said) = recover("1", &["--go-on-with", "1"]);
    assert!(done && said.contains("from now on with voters=(1:"), "{said}");
    let _first = service.start(1);
    assert_eq!(service.sky(), sky);
    assert!(service.token() > token);
    std::fs::remove_dir_all(service.directory.path().join("2")).expect("it was there");
    let _second = service.start(2);
    service.says("readmit", &["2"]);
    assert_eq!(service.sky(), sky);
}

/// Each command begins at a random node, so twelve of them begin at the hung one at least once in 99 runs of 100.
#[test]
fn a_hung_member_does_not_hold_up_its_removal() {
    let service = Service::new(7_900, 3);
    let nodes = [1, 2, 3].map(|id| service.start(id));
    service.token();
    crate::tell(&nodes[2].0, "STOP");
    service.token();
    for _ in 0..12 {
        let output = service.command("remove", &["3"]).output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
