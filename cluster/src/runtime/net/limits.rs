//! Resource limits and timeouts.

use std::time::Duration;

use crate::InvalidConfig;

/// The maximum body size of a connection's first frame, which arrives before the sender has been identified.
pub(crate) const GREETING_MAX: usize = 1024;

/// The resource limits and timeouts of a server or client. The limits hold regardless of the incoming traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a frame body (a message, request or response), in bytes. The default is 16 MiB, four times a
    /// Raft leader's default batch size. The minimum is 1024.
    ///
    /// Each side announces its limit in the handshake and is never sent a larger body. An oversized request or response
    /// fails with a [`NoAnswer`](crate::NoAnswer) that includes its size, without affecting other requests. An
    /// oversized message is dropped.
    ///
    /// To raise the message size, first restart all nodes and clients with a larger `frame_max`, and only then enable
    /// the settings that need it. The limit does not apply to requests sent to a node in the same process through [its
    /// port](super::Server::port).
    pub frame_max: usize,
    /// The maximum number of buffered bytes across all connections, measured in encoded form. This covers partial
    /// frames, undelivered messages, pending requests and unwritten output. The default is 256 MiB. Decoded values use
    /// more memory, by a factor that depends on their types.
    ///
    /// On a server, clients can use at most half of this budget, and their pending requests less than a fifth. This
    /// leaves room for messages between nodes, which are needed to answer requests. The value must be at least eight
    /// times `frame_max`, because a frame is held twice while it is decoded.
    ///
    /// A send buffer takes no further messages or requests while it exceeds half of the unused budget. Slow nodes
    /// therefore leave room for the others.
    pub memory_max: usize,
    /// The maximum size of the send buffer to a single peer, in bytes. Further messages are dropped. The default is 64
    /// MiB.
    pub link_max: usize,
    /// The maximum number of pending requests per client. Further requests are rejected without effect. The default is
    /// 16 384.
    pub requests_max: usize,
    /// The maximum number of connected clients. Further clients are refused. The default is 8192.
    ///
    /// Each connection uses a file descriptor, and a node goes down if none is left for its WAL. Clients are therefore
    /// also limited to half of the process's open file limit at server start, and connections without a handshake to a
    /// quarter. On many systems that limit is 1024 unless the process raises it.
    pub clients_max: usize,
    /// The maximum number of connections that have not completed the handshake, or that were refused and are not yet
    /// closed by the other side. At the limit, the oldest such connection is closed. The default is 10 240.
    pub strangers_max: usize,
    /// The timeout for the handshake, on both sides, and for the other side to close a refused connection. The default
    /// is 5 s.
    pub greeting_timeout: Duration,
    /// The timeout for a TCP connect, after which a new attempt is made instead of waiting for the OS's increasingly
    /// rare retries. The default is 2 s. A preceding name lookup has a separate timeout of the same length.
    pub connect_timeout: Duration,
    /// The time for which sent data may stay unacknowledged, and the idle time before TCP keepalive probes start. The
    /// default is 3 s.
    pub patience: Duration,
    /// The initial backoff before a reconnect, which doubles after each failure. The default is 20 ms.
    pub rest_min: Duration,
    /// The maximum backoff before a reconnect. The default is 500 ms.
    pub rest_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            frame_max: 16 << 20,
            memory_max: 256 << 20,
            link_max: 64 << 20,
            requests_max: platform::limit("requests per client", 16_384, 16..=64),
            clients_max: 8192,
            strangers_max: platform::limit("pending handshakes", 10_240, 48..=96),
            greeting_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(2),
            patience: Duration::from_secs(3),
            rest_min: Duration::from_millis(20),
            rest_max: Duration::from_millis(500),
        }
    }
}

impl Limits {
    /// Caps the connection limits according to the process's open file limit.
    pub(crate) fn within_files(self) -> Self {
        let files = files_max();
        let clients_max = self.clients_max.min(files / 2);
        let strangers_max = self.strangers_max.min(files / 4);
        Self { clients_max, strangers_max, ..self }
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidConfig> {
        let counts = [
            ("frame_max", self.frame_max),
            ("memory_max", self.memory_max),
            ("link_max", self.link_max),
            ("requests_max", self.requests_max),
            ("clients_max", self.clients_max),
            ("strangers_max", self.strangers_max),
        ];
        if let Some((field, _)) = counts.into_iter().find(|(_, count)| *count == 0) {
            return Err(InvalidConfig::new(field, 0, "at least 1"));
        }
        if self.frame_max < GREETING_MAX {
            let expected = format!("at least {GREETING_MAX}, for the handshake");
            return Err(InvalidConfig::new("frame_max", self.frame_max, expected));
        }
        if self.frame_max > u32::MAX as usize {
            return Err(InvalidConfig::new("frame_max", self.frame_max, "below 4 GiB"));
        }
        // Otherwise a large message would never be delivered, and would be resent forever.
        if self.frame_max > self.memory_max / 8 {
            let expected = format!("at least eight times frame_max, which is {}", self.frame_max);
            return Err(InvalidConfig::new("memory_max", self.memory_max, expected));
        }
        let spans = [
            ("greeting_timeout", self.greeting_timeout),
            ("connect_timeout", self.connect_timeout),
            ("patience", self.patience),
            ("rest_min", self.rest_min),
            ("rest_max", self.rest_max),
        ];
        let day = Duration::from_secs(24 * 3600);
        let millisecond = Duration::from_millis(1);
        match spans.into_iter().find(|(_, span)| !(millisecond..=day).contains(span)) {
            Some((field, span)) => {
                Err(InvalidConfig::new(field, format_args!("{span:?}"), "from 1 ms to 24 h"))
            }
            None => Ok(()),
        }
    }
}

/// Returns the maximum number of clients of a frontend, which is an eighth of the open file limit. This comes out of
/// the quarter that the server's own clients and handshakes leave free.
#[cfg(feature = "cli")]
pub(crate) fn front_max() -> usize {
    files_max() / 8
}

/// Returns the process's open file limit.
pub(crate) fn files_max() -> usize {
    #[cfg(unix)]
    if let Ok((files, _)) = rlimit::Resource::NOFILE.get() {
        return usize::try_from(files).unwrap_or(usize::MAX);
    }
    usize::MAX
}

#[cfg(test)]
mod tests {
    use super::Limits;

    #[test]
    fn memory_max_must_be_at_least_eight_times_frame_max() {
        let limits = |memory_max| Limits { memory_max, frame_max: 1024, ..Limits::default() };
        assert_eq!(limits(8192).validate(), Ok(()));
        let refused = limits(8191).validate().expect_err("it is too little").to_string();
        assert!(refused.contains("eight times frame_max, which is 1024"), "{refused}");
    }
}
