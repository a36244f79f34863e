//! Shares the connections of a client. Each costs the server a process, so a client normally has only one.
//!
//! That main connection also listens for notifications. Spare connections open for concurrent requests, or while the
//! main connection is blocked, and close when they are idle.

use std::fmt;
use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::server::{Connection, Server};
use crate::backend::contract::Call;
use crate::backend::error::Error;
use crate::backend::pool::{Background, Connector, HEARTBEAT, Pool, RESUBSCRIBE_DELAY, in_time};
use crate::backend::task::{after, random_channel, timeout_at};

/// The number of requests that use or await the main connection: a waiter's request and a renewal.
const QUEUE_MAX: usize = 2;
/// The time after which a request stops waiting for the main connection.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// Returns the name that notifies the clients of `channel`, or all clients.
pub(super) fn channel_name(channel: Option<NonZeroU8>) -> String {
    channel.map_or_else(|| "dlock".to_owned(), |it| format!("dlock_{it}"))
}

/// The kind of a request. Each kind has its own spare connections, so that renewals do not queue behind writes.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    Writes,
    Others,
}

/// Opens the main connection.
pub(super) struct Listener {
    pub(super) server: Arc<Server>,
    /// Whether a pooler assigns a server process to each transaction, which rules out `LISTEN`.
    pub(super) is_pooled: bool,
    pub(super) channel: NonZeroU8,
    process: AtomicI32,
}

impl Listener {
    /// Returns the server's process id for the listening connection, or zero if there is no such connection.
    pub(super) fn process(&self) -> i32 {
        self.process.load(Ordering::SeqCst)
    }
}

impl Connector for Listener {
    type Connection = Arc<Connection>;

    async fn connect(&self) -> Result<Arc<Connection>, Error> {
        let connection = self.server.connect().await?;
        if !self.is_pooled {
            let [all, own] = [None, Some(self.channel)].map(channel_name);
            in_time(connection.execute(&format!("LISTEN {all}; LISTEN {own}"))).await?;
            let process = in_time(connection.value("SELECT pg_backend_pid()", &[])).await?;
            self.process.store(process, Ordering::SeqCst);
        }
        Ok(connection)
    }

    fn discard(&self, connection: Arc<Connection>) {
        self.process.store(0, Ordering::SeqCst);
        self.server.discard(connection);
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.server.fmt(f)
    }
}

#[derive(Clone)]
pub(super) struct Connections {
    pub(super) listener: Arc<Listener>,
    main: Arc<Pool<Listener>>,
    queue: Arc<Semaphore>,
    spare: [Arc<Pool<Server>>; 2],
}

impl Connections {
    pub(super) fn new(server: Server, is_pooled: bool) -> Self {
        let server = Arc::new(server);
        let spare = [4, 2].map(|size| Pool::new(&server, &server.notifier, size));
        let listener =
            Arc::new(Listener { server, is_pooled, channel: random_channel(), process: 0.into() });
        let main = Pool::new(&listener, &listener.server.notifier, 1);
        Self { listener, main, queue: Arc::new(Semaphore::new(QUEUE_MAX)), spare }
    }

    pub(super) fn run<T, F>(
        &self,
        lane: Lane,
        request: impl FnOnce(Arc<Connection>) -> F + Send + 'static,
    ) -> Call<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send,
    {
        let (main, spare) = (Arc::clone(&self.main), Arc::clone(&self.spare[lane as usize]));
        let place = Arc::clone(&self.queue).try_acquire_owned();
        Call::run(async move {
            if let Ok(_place) = place
                && let Some(permit) = timeout_at(after(WAIT_MAX), main.reserve()).await
            {
                return main.execute(permit, request).await;
            }
            spare.run(request).await
        })
    }

    /// Keeps the main connection listening, and closes idle spare connections.
    pub(super) fn maintain(&self) -> Background {
        let Self { listener, main, spare, .. } = self.clone();
        let ping =
            |it: Arc<Connection>| async move { it.execute("").await.map(|()| it.closed.clone()) };
        Background::spawn(async move {
            loop {
                if listener.is_pooled {
                    sleep(HEARTBEAT).await;
                } else if let Ok(mut closed) = main.run(ping).await {
                    let _ = timeout(HEARTBEAT, closed.changed()).await;
                } else {
                    sleep(RESUBSCRIBE_DELAY).await;
                }
                spare.iter().for_each(|pool| pool.shrink(HEARTBEAT));
            }
        })
    }
}
