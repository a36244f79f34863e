//! A single-threaded gRPC load generator for etcd.
//!
//! A gRPC call is an HTTP/2 POST whose body is a five-byte header followed by a protobuf message. The small subset that
//! is needed here is encoded by hand, which leaves the most CPU time to the servers.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use h2::client::SendRequest;
use http::Request;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::task::{JoinSet, LocalSet};

use super::measured::{Measured, Recorder};
use super::process::{ServerProcess, TIMEOUT};
use super::workload::{Load, Op, RETRY_INTERVAL, VALUE, name};

/// The maximum number of connections, which the clients share. This follows `benchmark --conns=100 --clients=1000` on
/// etcd's "Performance" page.
const CONNECTIONS_MAX: usize = 100;

fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

/// Runs `load` against the member at `addr`.
pub(crate) fn drive(addr: SocketAddr, servers: Vec<u32>, load: Load) -> Result<Measured> {
    let all = async {
        let mut connections = Vec::new();
        for _ in 0..load.clients.min(CONNECTIONS_MAX) {
            connections.push(connect(addr).await?);
        }
        let run = Rc::new(RefCell::new(Recorder::start(servers, load)));
        let mut tasks = JoinSet::new();
        for connection in connections.iter().cycle().take(load.clients) {
            tasks.spawn_local(client(connection.clone(), Rc::clone(&run)));
        }
        while let Some(ended) = tasks.join_next().await {
            ended??;
        }
        let run = Rc::into_inner(run).context("a client is still running")?;
        Ok(run.into_inner().stop())
    };
    LocalSet::new().block_on(&runtime()?, all)
}

async fn client(mut connection: SendRequest<Bytes>, run: Rc<RefCell<Recorder>>) -> Result<()> {
    loop {
        let Some(next) = run.borrow_mut().next_request() else { return Ok(()) };
        let sent_at = Instant::now();
        send(&mut connection, next).await?;
        run.borrow_mut().answered(sent_at);
    }
}

/// Opens a connection and spawns a task to drive it.
async fn connect(addr: SocketAddr) -> Result<SendRequest<Bytes>> {
    /// The flow control window. It fits all outstanding responses, so the server never waits to send.
    const WINDOW: u32 = 16 << 20;
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(WINDOW).initial_connection_window_size(WINDOW);
    let (sender, connection) = builder.handshake(stream).await?;
    // A connection error is reported to the requests that use the connection.
    tokio::task::spawn_local(async move { drop(connection.await) });
    Ok(sender)
}

/// Sends a request and waits for a successful response.
async fn send(connection: &mut SendRequest<Bytes>, op: Op) -> Result<()> {
    let (path, body) = encoded(op);
    let request = Request::post(format!("http://etcd{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())?;
    *connection = connection.clone().ready().await?;
    let (response, mut sending) = connection.send_request(request, false)?;
    sending.send_data(body, true)?;
    let mut body = response.await?.into_body();
    let mut length = 0;
    while let Some(chunk) = body.data().await {
        let chunk = chunk?;
        length += chunk.len();
        body.flow_control().release_capacity(chunk.len())?;
    }
    let trailers = body.trailers().await?.context("the response has no trailers")?;
    if trailers.get("grpc-status").is_none_or(|status| status != "0") {
        bail!("{op:?} was answered with {trailers:?}");
    }
    if matches!(op, Op::Get(_)) && length < VALUE {
        bail!("{op:?} found no value");
    }
    Ok(())
}

/// Returns the path and the body for `op`. The body is either `PutRequest { key = 1, value = 2 }` or
/// `RangeRequest { key = 1 }`. Range requests are linearizable by default.
fn encoded(op: Op) -> (&'static str, Bytes) {
    let mut message = Vec::new();
    let path = match op {
        Op::Put(key) => {
            field(1, name(key).as_bytes(), &mut message);
            field(2, &[b'v'; VALUE], &mut message);
            "/etcdserverpb.KV/Put"
        }
        Op::Get(key) => {
            field(1, name(key).as_bytes(), &mut message);
            "/etcdserverpb.KV/Range"
        }
    };
    // The gRPC header: a zero compression flag and the message length.
    let mut body = vec![0];
    body.extend_from_slice(&u32::try_from(message.len()).expect("under 4 GiB").to_be_bytes());
    body.extend(message);
    (path, body.into())
}

/// Appends a length-delimited protobuf field. `bytes` must be shorter than 2^14 bytes.
fn field(number: u8, bytes: &[u8], to: &mut Vec<u8>) {
    to.push(number << 3 | 2);
    if bytes.len() < 0x80 {
        to.push(bytes.len() as u8);
    } else {
        to.extend([(bytes.len() & 0x7F) as u8 | 0x80, (bytes.len() >> 7) as u8]);
    }
    to.extend_from_slice(bytes);
}

/// Kills `leader`, then repeatedly sends writes to all `members`. Returns the time from the kill to the first
/// acknowledgement.
pub(crate) fn outage(members: &[SocketAddr], leader: &mut ServerProcess) -> Result<Duration> {
    let all = async {
        let mut connections = Vec::new();
        for &addr in members {
            connections.push(connect(addr).await?);
        }
        let (begun, mut writes) = (Instant::now(), JoinSet::new());
        leader.kill();
        while begun.elapsed() < TIMEOUT {
            for connection in &connections {
                let mut connection = connection.clone();
                writes.spawn_local(async move { send(&mut connection, Op::Put(0)).await });
            }
            let again = tokio::time::Instant::now() + RETRY_INTERVAL;
            // Ignore errors, because another member may still succeed.
            while let Ok(Some(answered)) = tokio::time::timeout_at(again, writes.join_next()).await
            {
                if matches!(answered, Ok(Ok(()))) {
                    return Ok(begun.elapsed());
                }
            }
            tokio::time::sleep_until(again).await;
        }
        bail!("no write within {TIMEOUT:?}")
    };
    LocalSet::new().block_on(&runtime()?, all)
}
