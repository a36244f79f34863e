//! The control protocol between the suite and a node process. Each command uses its own connection, with one line of
//! JSON in each direction.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use cluster::Fault;
use serde::{Deserialize, Serialize};

use super::super::driver::NodeView;

/// The maximum length of a line, in bytes.
const LINE_MAX: u64 = 64 << 10;
/// The timeout for reading a command, and the default timeout for connecting.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A command from the suite.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// Queries the node's state.
    Look,
    /// Injects or clears a fault.
    Take(Fault),
}

/// A reply from the process.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The reply to [`Order::Look`]. It is `None` if the node has no state to report.
    Looks(Option<NodeView>),
    /// The reply to a successful [`Order::Take`].
    Done,
    /// The reply to an [`Order::Take`] that cannot be executed.
    Refused,
}

/// Sends `order` to the process at `to`, and waits up to `timeout` for the reply. If `timeout` is `None`, returns
/// `Report::Done` without waiting.
pub(super) fn send(to: SocketAddr, order: &Order, timeout: Option<Duration>) -> io::Result<Report> {
    let stream = TcpStream::connect_timeout(&to, timeout.unwrap_or(TIMEOUT))?;
    write(&stream, order)?;
    if timeout.is_none() {
        return Ok(Report::Done);
    }
    stream.set_read_timeout(timeout)?;
    read(&stream)
}

/// Listens at `address`, and calls `obey` for each command on a separate thread.
pub(super) fn listen(
    address: SocketAddr,
    obey: Arc<dyn Fn(Order) -> Report + Send + Sync>,
) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    thread::Builder::new().name("orders".to_owned()).spawn(move || {
        for stream in listener.incoming().flatten() {
            let obey = Arc::clone(&obey);
            // Ignore errors, because the sender notices a failed command.
            thread::spawn(move || drop(handle(&stream, &*obey)));
        }
    })?;
    Ok(())
}

fn handle(stream: &TcpStream, obey: &dyn Fn(Order) -> Report) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    write(stream, &obey(read(stream)?))
}

fn write(mut stream: &TcpStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_string(message)?;
    line.push('\n');
    stream.write_all(line.as_bytes())
}

fn read<T: for<'de> Deserialize<'de>>(stream: &TcpStream) -> io::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(LINE_MAX)).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}
