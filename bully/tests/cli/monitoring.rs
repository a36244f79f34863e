//! Tests of the logging, metrics and option parsing that all programs share.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use testkit::metrics::{get, scrape, value};
use testkit::{Port, Ports, Process, ProcessExt, eventually, listen};

use crate::{BULLY, run, tempdir};

/// Returns the read end and the write end of a stream whose buffer is full.
fn blocked() -> (UnixStream, Stdio) {
    let (reader, mut writer) = UnixStream::pair().expect("a socket pair");
    writer.set_nonblocking(true).expect("a socket");
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).expect("a socket");
    (reader, OwnedFd::from(writer).into())
}

struct Single {
    port: Port,
    http: Port,
    directory: tempfile::TempDir,
}

impl Single {
    fn new() -> Self {
        let [port, http] = [(); 2].map(|()| Port::reserve().expect("a free port"));
        Self { port, http, directory: tempdir() }
    }

    fn command(&self) -> Command {
        let mut command = Command::new(BULLY);
        command.args(["run", "--id", "1", "--watch", &self.http.address().to_string()]);
        command.arg("--data").arg(self.directory.path()).env_remove("RUST_LOG");
        command.env("COORD_CLUSTER", "tests").env("COORD_NODES", self.nodes());
        command.stdin(Stdio::null());
        command
    }

    fn nodes(&self) -> String {
        format!("1=127.0.0.1:{}", self.port)
    }

    #[track_caller]
    fn start(&self, command: &mut Command) -> Process {
        let process = Process::start(command);
        eventually("it is not ready", || get(self.http.address().port(), "/ready"));
        process
    }

    /// Makes the node's network thread log a warning.
    fn provoke_warning(&self) {
        let mut stream = TcpStream::connect(self.port.address()).expect("it listens");
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("it is sent");
        self.await_counted(r#"cluster_net_refused_foreign{node="n1"}"#);
    }

    fn await_counted(&self, metric: &str) {
        eventually(metric, || {
            (value(&scrape(self.http.address().port()), metric) > 0.0).then_some(())
        });
    }

    #[track_caller]
    fn assert_serves(&self) {
        let nodes = self.nodes();
        let (code, said, _) =
            run(&["leader", "--cluster", "tests", "--nodes", &nodes, "--timeout", "1m"]);
        assert!(code == Some(0) && said.starts_with("n1 leads"), "{said}");
    }
}

#[test]
fn a_node_serves_and_stops_while_standard_error_is_blocked() {
    let (single, (_reader, stderr)) = (Single::new(), blocked());
    let mut node = single.start(single.command().stderr(stderr));
    single.provoke_warning();
    single.assert_serves();
    assert!(node.terminate().success());
}

#[test]
fn a_node_that_fails_exits_while_standard_error_is_blocked() {
    let (single, (_reader, stderr)) = (Single::new(), blocked());
    fs::remove_dir(single.directory.path()).expect("it is empty");
    let mut node = Process::start(single.command().stderr(stderr));
    assert_eq!(node.wait().code(), Some(2));
}

#[test]
fn dropped_log_lines_are_counted() {
    let (single, (reader, stderr)) = (Single::new(), blocked());
    drop(reader);
    let _node = single.start(single.command().stderr(stderr));
    single.await_counted(r#"cluster_log_lines_dropped_total{node="n1"}"#);
}

#[test]
fn requests_are_counted_and_timed() {
    let single = Single::new();
    let _node = single.start(single.command().stderr(Stdio::null()));
    let answered = r#"cluster_requests_total{node="n1",outcome="answered"}"#;
    assert_eq!(value(&scrape(single.http.address().port()), answered), 0.0);
    single.assert_serves();
    let page = scrape(single.http.address().port());
    assert!(value(&page, answered) >= 1.0, "{page}");
    let timed = r#"cluster_request_seconds_bucket{node="n1",le="+Inf"}"#;
    assert_eq!(value(&page, timed), value(&page, answered));
    assert_eq!(value(&page, r#"cluster_requests_in_flight{node="n1"}"#), 0.0);
}

#[test]
fn dev_runs_and_stops_while_standard_output_is_blocked() {
    let ports = Ports::reserve_dev(3).expect("free ports");
    let (port, (_reader, stdout)) = (ports.first(), blocked());
    let mut command = Command::new(BULLY);
    command.args(["dev", "--port", &port.to_string()]).stdin(Stdio::null()).stdout(stdout);
    let mut dev = Process::start(&mut command);
    eventually("it is not ready", || get(port + 20_000, "/ready"));
    assert!(dev.terminate().success());
}

#[test]
fn dev_passes_its_log_level_to_the_nodes() {
    let mut command = Command::new(BULLY);
    command.args(["dev", "--port", "0", "--nodes", "2", "--log", "debug"]).env_remove("RUST_LOG");
    let mut dev = Process::start(command.stdin(Stdio::null()).stdout(Stdio::piped()));
    let said = listen(dev.child().stdout.take().expect("it is piped"));
    let said = || said.lock().expect("no panic").clone();
    let address = eventually("it prints no address", || {
        said()
            .lines()
            .find(|line| line.starts_with("n1  "))?
            .split_whitespace()
            .nth(1)
            .map(String::from)
    });
    // Only the first rejected connection is logged as a warning. Later rejections are logged at debug level.
    eventually("no details are logged", || {
        let _ =
            TcpStream::connect(&address).and_then(|mut it| it.write_all(b"GET / HTTP/1.1\r\n\r\n"));
        said().contains(" DEBUG ").then_some(())
    });
    assert!(dev.terminate().success());
}

/// Also checks that the last log line is written before the process exits.
#[test]
fn misspelled_log_level_does_not_disable_logging() {
    let single = Single::new();
    let log = single.directory.path().join("log");
    for (levels, has_info) in
        [("warning", false), ("info\r", true), ("wran", true), ("other=debug", true)]
    {
        let stderr = fs::File::create(&log).expect("a file");
        let mut node = single.start(single.command().env("RUST_LOG", levels).stderr(stderr));
        single.provoke_warning();
        assert!(node.terminate().success());
        let said = fs::read_to_string(&log).expect("text");
        assert!(said.contains(" WARN cluster::net: refused"), "{levels:?}: {said}");
        assert_eq!(said.contains(" stopped node=n1\n"), has_info, "{levels:?}: {said}");
        assert_eq!(said.contains("RUST_LOG has"), levels == "wran", "{said}");
    }
    let (code, _, said) = run(&["dev", "--log", "wran"]);
    assert!(code == Some(2) && said.contains("'wran'") && said.contains("warn, info"), "{said}");
}

#[test]
fn option_values_tolerate_whitespace_quotes_and_unit_variants() {
    let single = Single::new();
    let mut command = single.command();
    command.env("COORD_CLUSTER", "tests\r").env("COORD_TLS_CERT", "");
    command.env("COORD_NODES", format!("\"n1 = 127.0.0.1:{}, \"\r", single.port));
    command.args(["--listen", &format!("localhost:{}", single.port)]);
    command.args(["--memory-max", "1GB", "--timeout", "1S", "--clients-max", "1,000\r"]);
    let _node = single.start(command.stderr(Stdio::null()));
    single.assert_serves();
    let (code, _, said) = run(&["leader", "--timeout", "1M"]);
    assert!(code == Some(2) && said.contains("minutes or months"), "{said}");
}
