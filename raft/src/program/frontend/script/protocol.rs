//! The messages between a node and a process that runs its scripts. Each order is answered by one report.

use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::net::UnixStream;

use bytes::Bytes;
use resp::{Answer, Reply};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::program::map::{Millis, Write};

/// A message from the node to the worker.
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// Checks the syntax of a script.
    Compile(Bytes),
    /// Runs scripts in order. Carries the values of the keys that they declare.
    Run(Settings, Vec<Job>, Vec<Loaded>),
    /// Answers [`Report::Load`].
    Resume(Vec<Loaded>),
}

/// A message from the worker to the node.
#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    /// The script needs these keys.
    Load(Vec<Bytes>),
    /// A non-empty prefix of the scripts has ended. Carries the reply or the compilation error of each, and all writes.
    Done(Vec<Result<Returned, String>>, Vec<Write>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) source: Bytes,
    /// Whether the source was taken from the node's cache.
    pub(super) is_cached: bool,
    pub(super) keys: Vec<Bytes>,
    pub(super) args: Vec<Bytes>,
}

/// The settings that all scripts of a batch share.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Settings {
    /// The current time, which is frozen while the scripts run.
    pub(super) now: Millis,
    pub(super) value_max: u32,
    /// Whether all members are known to decode every [`Write`].
    pub(super) is_upgraded: bool,
}

/// A key with the value and expiry time that the node has read.
#[derive(Serialize, Deserialize)]
pub(super) struct Loaded {
    pub(super) key: Bytes,
    pub(super) value: Option<Bytes>,
    pub(super) until: Option<Millis>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Returned {
    Nil,
    Boolean(bool),
    Integer(i64),
    Double(String),
    BigNumber(String),
    Bytes(Bytes),
    Text(String),
    Status(String),
    Error(String),
    Array(Vec<Returned>),
    Set(Vec<Returned>),
    Map(Vec<(Returned, Returned)>),
}

impl From<Returned> for Answer {
    fn from(returned: Returned) -> Self {
        let all = |items: Vec<Returned>| items.into_iter().map(Self::from).collect();
        match returned {
            Returned::Nil => Reply::Nil.into(),
            Returned::Boolean(is) => Self::Boolean(is),
            Returned::Integer(number) => Reply::Integer(number).into(),
            Returned::Double(text) => Self::Double(text),
            Returned::BigNumber(text) => Self::BigNumber(text),
            Returned::Bytes(bytes) => Reply::Bytes(bytes.into()).into(),
            Returned::Text(text) => Self::Text(text),
            Returned::Status(text) => Self::Status(text),
            Returned::Error(text) => Reply::Error(text).into(),
            Returned::Array(items) => Self::Array(all(items)),
            Returned::Set(items) => Self::Set(all(items)),
            Returned::Map(pairs) => Self::Map(
                pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
            ),
        }
    }
}

/// One end of the socket. Each message is a four-byte length followed by the postcard encoding.
pub(super) struct Channel(BufReader<UnixStream>);

impl Channel {
    pub(super) fn new(socket: UnixStream) -> Self {
        Self(BufReader::new(socket))
    }

    pub(super) fn socket(&self) -> &UnixStream {
        self.0.get_ref()
    }

    pub(super) fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut bytes = vec![0; 4];
        cluster::encoding::encode(message, &mut bytes).map_err(invalid)?;
        let length = u32::try_from(bytes.len() - 4).map_err(invalid)?;
        bytes[..4].copy_from_slice(&length.to_le_bytes());
        self.0.get_mut().write_all(&bytes)
    }

    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        self.0.read_exact(&mut bytes)?;
        cluster::encoding::read(&bytes).map_err(invalid)
    }
}

fn invalid(error: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}
