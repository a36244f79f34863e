//! Runs three nodes of the installed Garage, and accesses them through the K2V API. Each key is a partition with one
//! item.
//!
//! Requests are signed with AWS [Signature Version 4]. Bodies are unsigned, which minimizes the work on both sides. A
//! signature stays valid for several minutes and could be cached for reads, but this client signs every request, as
//! real clients do.
//!
//! [Signature Version 4]: https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context;
use harness::processes::find;
use ring::digest::{SHA256, digest};
use ring::hmac::{HMAC_SHA256, Key, sign};

use crate::servers::clients::{self, Response, Wire};
use crate::servers::nodes::{Leaderless, NODES};
use crate::servers::process::{ServerProcess, addresses, wait_for};
use crate::servers::rounds::Row;
use crate::servers::workload::{KEYS, Op, VALUE, name};

const KEY_ID: &str = "GK222222222222222222222222";
const SECRET: &str = "3333333333333333333333333333333333333333333333333333333333333333";
const BUCKET: &str = "bench";

const SYNC: &str = "metadata_fsync and data_fsync: its database syncs each write, on two of three nodes before it \
                    is acknowledged";

pub(crate) fn row() -> Option<Row> {
    let program = find("garage")?;
    Some(Row::new("garage", SYNC, move |directory| start(&program, directory)))
}

fn start(program: &Path, directory: &Path) -> anyhow::Result<Leaderless<K2v>> {
    let (ports, [peers, addrs, admin]) = addresses::<NODES, 3>()?;
    let config = |index: usize| directory.join(format!("{index}.toml"));
    let mut processes = Vec::new();
    for (index, peers) in peers.iter().enumerate() {
        let data = directory.join(index.to_string());
        let text = format!(
            "metadata_dir = {:?}\ndata_dir = {:?}\ndb_engine = \"lmdb\"\nmetadata_fsync = true\n\
             data_fsync = true\nreplication_factor = {NODES}\nrpc_bind_addr = \"{peers}\"\n\
             rpc_public_addr = \"{peers}\"\nrpc_secret = \"{SECRET}\"\n\
             [s3_api]\ns3_region = \"garage\"\n[k2v_api]\napi_bind_addr = \"{}\"\n\
             [admin]\napi_bind_addr = \"{}\"\n",
            data.join("meta"),
            data.join("data"),
            addrs[index],
            admin[index],
        );
        std::fs::write(config(index), text)?;
        // By default, Garage logs a line for each request.
        let args = [
            "RUST_LOG=warn".into(),
            program.into(),
            "-c".into(),
            config(index).into(),
            "server".into(),
        ];
        let log = directory.join(format!("{index}.log"));
        processes
            .push(ServerProcess::start(Path::new("/usr/bin/env"), &args, &log)?.holding(&ports));
    }
    let garage = |index: usize, words: &[&str]| {
        let mut command = Command::new(program);
        command.arg("-c").arg(config(index)).args(words).stdin(Stdio::null());
        let output = command.output()?;
        let reply = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let failed = || format!("garage {words:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.status.success().then_some(reply).with_context(failed)
    };
    let id = |index| wait_for("a node of garage", || garage(index, &["node", "id", "-q"]).ok());
    let ids = (0..NODES).map(id).collect::<anyhow::Result<Vec<String>>>()?;
    for id in &ids {
        for index in 0..NODES {
            wait_for("nodes of garage to meet", || garage(index, &["node", "connect", id]).ok())?;
        }
        let id = id.split('@').next().unwrap_or_default();
        garage(0, &["layout", "assign", "-z", "here", "-c", "1G", id])?;
    }
    garage(0, &["layout", "apply", "--version", "1"])?;
    garage(0, &["key", "import", "--yes", KEY_ID, SECRET, "-n", BUCKET])?;
    garage(0, &["bucket", "create", BUCKET])?;
    garage(0, &["bucket", "allow", "--read", "--write", BUCKET, "--key", KEY_ID])?;
    let mut wire = K2v::new()?;
    for addr in addrs {
        let mut request = Vec::new();
        wire.write(Op::Put(KEYS), &mut request);
        let is_put = || {
            let reply = clients::probe(addr, &request, |reply| reply.contains("\r\n\r\n"))?;
            reply.starts_with("HTTP/1.1 204").then_some(())
        };
        wait_for("a node of garage", is_put)?;
    }
    wire.puts = 0;
    Ok(Leaderless { processes, addrs: addrs.into(), wire })
}

/// The K2V protocol: HTTP with signed requests.
struct K2v {
    /// The signing time in the AWS format. The first eight characters are the date.
    time: String,
    key: Key,
    puts: u64,
}

impl K2v {
    fn new() -> anyhow::Result<Self> {
        // One timestamp suffices, because a signature stays valid for longer than a run.
        let output = Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"]).output()?;
        let time = String::from_utf8(output.stdout)?.trim().to_owned();
        let mut key = format!("AWS4{SECRET}").into_bytes();
        for part in [&time[..8], "garage", "k2v", "aws4_request"] {
            key = sign(&Key::new(HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
        }
        Ok(Self { time, key: Key::new(HMAC_SHA256, &key), puts: 0 })
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Wire for K2v {
    fn write(&mut self, op: Op, to: &mut Vec<u8>) {
        let time = &self.time;
        let (method, path) = match op {
            // Write each key that is later read only once.
            Op::Put(key) if self.puts < KEYS => ("PUT", name(key)),
            Op::Put(_) => ("PUT", format!("more-{}", self.puts)),
            Op::Get(key) => ("GET", name(key)),
        };
        self.puts += u64::from(method == "PUT");
        let headers =
            format!("host:{BUCKET}\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:{time}\n");
        let signed = "host;x-amz-content-sha256;x-amz-date";
        let request = format!(
            "{method}\n/{BUCKET}/{path}\nsort_key=v\n{headers}\n{signed}\nUNSIGNED-PAYLOAD"
        );
        let scope = format!("{}/garage/k2v/aws4_request", &time[..8]);
        let hash = hex(digest(&SHA256, request.as_bytes()).as_ref());
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{hash}");
        let signature = hex(sign(&self.key, text.as_bytes()).as_ref());
        let length = if method == "PUT" { VALUE } else { 0 };
        write!(
            to,
            "{method} /{BUCKET}/{path}?sort_key=v HTTP/1.1\r\nhost: {BUCKET}\r\n\
             accept: application/octet-stream\r\ncontent-length: {length}\r\n\
             x-amz-content-sha256: UNSIGNED-PAYLOAD\r\nx-amz-date: {time}\r\n\
             authorization: AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope}, SignedHeaders={signed}, \
             Signature={signature}\r\n\r\n"
        )
        .expect("writing to a Vec cannot fail");
        to.resize(to.len() + length, b'v');
    }

    fn read(&self, op: Op, reply: &[u8]) -> Response {
        let Some(end) = reply.windows(4).position(|it| it == b"\r\n\r\n") else {
            return Response::Partial;
        };
        let body = reply.len() - end - 4;
        match op {
            Op::Put(_) if reply.starts_with(b"HTTP/1.1 204") => Response::Complete,
            Op::Get(_) if reply.starts_with(b"HTTP/1.1 200") && body < VALUE => Response::Partial,
            Op::Get(_) if reply.starts_with(b"HTTP/1.1 200") && body == VALUE => Response::Complete,
            Op::Put(_) | Op::Get(_) => Response::Unexpected,
        }
    }
}
