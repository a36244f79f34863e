//! RPCs between nodes over TCP. Each call has exclusive use of a connection.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::Raft;
use rivals::openraft::adapter::{Request, Response, Transport, lock};
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use super::map::Types;

/// A connection with buffered reads. Each frame is sent with a single write.
type Connection = BufReader<TcpStream>;

/// The connection pool for one peer.
struct Pool {
    addr: SocketAddr,
    /// The idle connections. openraft makes concurrent calls, because reads do not wait for replication.
    idle: Mutex<Vec<Connection>>,
}

/// The links of one node.
#[derive(Clone)]
pub(super) struct Links(Arc<BTreeMap<u64, Pool>>);

impl Links {
    pub(super) fn new(nodes: &BTreeMap<u64, SocketAddr>) -> Self {
        let pool = |(&to, &addr)| (to, Pool { addr, idle: Mutex::default() });
        Self(Arc::new(nodes.iter().map(pool).collect()))
    }
}

impl Transport<Types> for Links {
    async fn call(&self, to: u64, request: Request<Types>) -> io::Result<Response> {
        let response = self.0[&to].send(&framed(&request)).await?;
        postcard::from_bytes(&response).map_err(io::Error::other)
    }
}

impl Pool {
    /// Sends `frame` and returns the peer's response. If openraft cancels the call, the connection is closed.
    async fn send(&self, frame: &[u8]) -> io::Result<Vec<u8>> {
        loop {
            let idle = lock(&self.idle).pop();
            let is_new = idle.is_none();
            let mut connection = match idle {
                Some(connection) => connection,
                None => connect(self.addr).await?,
            };
            match exchange(&mut connection, frame).await {
                Ok(response) => {
                    lock(&self.idle).push(connection);
                    return Ok(response);
                }
                Err(error) if is_new => return Err(error),
                // The peer may have restarted since the connection was opened. Retry, since all requests are
                // idempotent.
                Err(_) => {}
            }
        }
    }
}

async fn connect(addr: SocketAddr) -> io::Result<Connection> {
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

/// Waits until `addr` accepts connections.
pub(super) async fn reached(addr: SocketAddr) {
    while connect(addr).await.is_err() {
        sleep(Duration::from_millis(5)).await;
    }
}

/// Serializes `message` with a length prefix.
fn framed(message: &impl Serialize) -> Vec<u8> {
    const HEAD: usize = size_of::<u32>();
    let mut frame = vec![0; HEAD];
    postcard::to_extend(message, &mut frame).expect("messages serialize");
    let len = u32::try_from(frame.len() - HEAD).expect("the log limits the frame size");
    frame[..HEAD].copy_from_slice(&len.to_le_bytes());
    frame
}

async fn exchange(connection: &mut Connection, frame: &[u8]) -> io::Result<Vec<u8>> {
    connection.write_all(frame).await?;
    receive(connection).await
}

async fn receive(connection: &mut Connection) -> io::Result<Vec<u8>> {
    let len = connection.read_u32_le().await?;
    let mut message = vec![0; len as usize];
    connection.read_exact(&mut message).await?;
    Ok(message)
}

/// Serves the connections of `listener` until accepting a connection fails.
pub(super) async fn serve(listener: TcpListener, raft: Raft<Types>) {
    while let Ok((stream, _)) = listener.accept().await {
        let raft = raft.clone();
        // The calling node notices a failed connection, so the error can be dropped.
        tokio::spawn(async move { drop(answer(stream, raft).await) });
    }
}

async fn answer(stream: TcpStream, raft: Raft<Types>) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut connection = BufReader::new(stream);
    loop {
        let request: Request<Types> = postcard::from_bytes(&receive(&mut connection).await?)?;
        connection.write_all(&framed(&request.handle(&raft).await)).await?;
    }
}
