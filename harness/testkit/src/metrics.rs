//! Reads the health routes and metrics of a program.

use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

/// Returns the body of the page at `path`, if its status is 200.
pub fn get(port: u16, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
    let response = io::read_to_string(stream).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    head.starts_with("HTTP/1.1 200 ").then(|| body.to_owned())
}

/// Returns `/metrics`. Checks that each metric occurs once, and has a help text and a type before its samples.
#[track_caller]
pub fn scrape(port: u16) -> String {
    let page = get(port, "/metrics").expect("the metrics are served");
    let (mut names, mut kind) = (Vec::new(), None);
    for line in page.lines() {
        match line.split([' ', '{']).collect::<Vec<_>>()[..] {
            ["#", "HELP", name, _, ..] => {
                assert!(!names.contains(&name), "{name} occurs twice");
                names.push(name);
                kind = None;
            }
            ["#", "TYPE", name, declared] => {
                assert_eq!(names.last(), Some(&name), "it has no help text");
                kind = Some(declared);
            }
            [name, ..] => match (kind, names.last().and_then(|it| name.strip_prefix(it))) {
                (Some("counter" | "gauge"), Some(""))
                | (Some("histogram"), Some("_bucket" | "_sum" | "_count")) => {}
                _ => panic!("{line:?} does not fit the type {kind:?} of {:?}", names.last()),
            },
            [] => {}
        }
    }
    page
}

/// Returns the value of `series`, which is a name with its labels.
#[track_caller]
pub fn value(page: &str, series: &str) -> f64 {
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("no {series} in {page}"))
}
