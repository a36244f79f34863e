//! Backups are verified before they are restored.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use testkit::Ports;

use crate::{QUORUM, answers, asked, request, start};

/// Runs `command` with `input` on stdin, and returns its exit code and output.
fn piped(mut command: Command, input: &[u8]) -> (Option<i32>, String) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program starts");
    child.stdin.take().expect("a pipe").write_all(input).expect("stdin is writable");
    let output = child.wait_with_output().expect("the program exits");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), text)
}

fn verify(input: &[u8]) -> (Option<i32>, String) {
    let mut command = Command::new(QUORUM);
    command.args(["verify", "-"]);
    piped(command, input)
}

/// Returns a backup of these keys and values in the format of earlier releases, which has no checksum.
fn without_checksum(keys: &[(String, String)]) -> Vec<u8> {
    let word = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let set = |(key, value): &(String, String)| {
        format!("*3\r\n{}{}{}", word("SET"), word(key), word(value))
    };
    let end = word(&format!("keys in this backup: {}", keys.len()));
    format!("{}*2\r\n{}{end}", keys.iter().map(set).collect::<String>(), word("ECHO")).into_bytes()
}

#[test]
fn a_damaged_backup_is_refused_before_anything_is_written() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("backup");
    let file = path.to_str().expect("text");
    let dev = start(&[]);
    answers(&dev, 0, "MSET a old balance 100.00", "+OK");
    assert_eq!(dev.said("backup", &[file]).0, Some(0));
    assert_eq!(
        fs::read_dir(directory.path()).expect("a directory").count(),
        1,
        "no temporary file is left"
    );
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(path.metadata().expect("the file exists").permissions().mode() & 0o777, 0o600);
    }
    let whole = fs::read_to_string(&path).expect("the file exists");
    assert_eq!(verify(whole.as_bytes()), (Some(0), "2 keys\n".to_owned()));

    let streamed = dev.command("backup", &["-"]).stdout(Stdio::piped()).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&streamed.stdout), whole);

    answers(&dev, 0, "SET a new", "+OK");
    let flipped = whole.replace("100.00", "900.00");
    for (damaged, expected) in [(&*flipped, "checksum"), (&whole[..whole.len() - 80], "at byte")] {
        fs::write(&path, damaged).expect("the write succeeds");
        let from_pipe = piped(dev.command("restore", &["-"]), damaged.as_bytes());
        for (code, said) in [dev.said("restore", &[file]), from_pipe, verify(damaged.as_bytes())] {
            assert!(code == Some(1) && said.contains(expected), "{said}");
        }
        assert_eq!(asked(&dev, 0, "GET a").as_deref(), Some("new"));
    }
    let stdin = if cfg!(unix) { "/dev/stdin" } else { "-" };
    assert_eq!(piped(dev.command("restore", &[stdin]), whole.as_bytes()).0, Some(0));
    assert_eq!(asked(&dev, 0, "GET a").as_deref(), Some("old"));
}

#[test]
fn restore_reports_its_progress_and_resumes_with_skip() {
    let dev = start(&[]);
    let mut keys: Vec<_> = (0..1500).map(|key| (format!("key{key}"), "value".into())).collect();
    // This value exceeds the size limit, so the store rejects it.
    keys[1200].1 = "v".repeat(9 << 20);
    let restore = |options: &[&str], keys: &[_]| {
        piped(dev.command("restore", &[options, &["-"]].concat()), &without_checksum(keys))
    };
    let (code, said) = restore(&[], &keys);
    assert!(code == Some(1) && said.contains("has no checksum"), "{said}");
    assert!(said.contains("raise --value-max"), "{said}");
    assert!(said.contains("1000 of 1500 keys are restored"), "{said}");
    assert!(said.contains("(resume with --skip 1200): cannot write key1200"), "{said}");

    keys[1200].1 = "small".into();
    answers(&dev, 0, "SET key1199 newer", "+OK");
    let (code, said) = restore(&["--skip", "1501"], &keys);
    assert!(code == Some(2) && said.contains("at most 1500"), "{said}");
    let (code, said) = restore(&["--skip", "1200"], &keys);
    assert!(code == Some(0) && said.starts_with("300 keys"), "{said}");
    for (line, reply) in [("DBSIZE", ":1500"), ("GET key1199", "newer"), ("GET key1200", "small")] {
        assert_eq!(asked(&dev, 1, line).as_deref(), Some(reply));
    }

    let expired = request(&[b"SET", b"key0", b"old", b"PXAT", b"1"]);
    let end = request(&[b"ECHO", b"keys in this backup: 3"]);
    let backup = [expired.repeat(3), end].concat();
    for (skip, expected) in [("1", "0 keys, and 2 that"), ("3", "0 keys, and 0 that")] {
        let (code, said) = piped(dev.command("restore", &["--skip", skip, "-"]), &backup);
        assert!(code == Some(0) && said.starts_with(expected), "{said}");
    }
    assert_eq!(asked(&dev, 1, "GET key0").as_deref(), Some("value"));
}

#[test]
fn failed_backup_leaves_no_file_and_keeps_other_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let other = directory.path().join("backup.part");
    fs::write(&other, "another backup").expect("the write succeeds");
    let ports = Ports::reserve(1).expect("free ports");
    let nodes = ports.nodes();
    let mut command = Command::new(QUORUM);
    command.args(["backup", "--cluster", "none", "--timeout", "100ms", "--nodes", &nodes]);
    command.arg(directory.path().join("backup"));
    let (code, said) = piped(command, b"");
    assert!(code == Some(69) && said.contains("backup was not written"), "{said}");
    assert_eq!(fs::read_dir(directory.path()).expect("a directory").count(), 1);
    assert_eq!(fs::read_to_string(other).expect("the file exists"), "another backup");
}
