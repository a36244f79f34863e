//! Tracks the connections that have buffered responses.

use std::sync::{Arc, Mutex};

use crate::net::transport::connection::Connection;
use crate::net::transport::reactor::LoopWaker;
use crate::runtime::lock;

/// The maximum number of connections that the node's thread flushes itself. Flushing a few is cheaper than waking
/// another thread, but flushing more would delay the node.
const FEW: usize = 4;

/// The connections with responses that have not been written yet.
#[derive(Debug)]
pub(crate) struct Unsent {
    connections: Mutex<Vec<Arc<Connection>>>,
    /// Wakes the network thread, which flushes larger numbers of connections.
    waker: LoopWaker,
}

impl Unsent {
    pub(crate) fn new(waker: LoopWaker) -> Self {
        Self { connections: Mutex::default(), waker }
    }

    /// Registers `connection`, whose send buffer has just become non-empty.
    pub(crate) fn add(&self, connection: &Arc<Connection>) {
        lock(&self.connections).push(Arc::clone(connection));
    }

    /// Flushes the connections if there are at most `FEW`. Otherwise wakes the network thread to flush them.
    pub(crate) fn flush_few(&self) {
        let connections = {
            let mut connections = lock(&self.connections);
            if connections.len() > platform::limit("connections flushed by a node", FEW, 0..=2) {
                drop(connections);
                return self.waker.wake();
            }
            std::mem::take(&mut *connections)
        };
        connections.iter().for_each(|connection| connection.flush());
    }

    pub(crate) fn flush(&self) {
        let connections = std::mem::take(&mut *lock(&self.connections));
        connections.iter().for_each(|connection| connection.flush());
    }
}
