//! TCP sockets and their pollers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::Rng;
use platform::kernel::Fd;

/// The time after which TCP gives up on an unreachable peer. It is the default of `Limits::patience`.
const PATIENCE: Duration = Duration::from_secs(3);
/// The interval between retransmissions.
const RETRANSMIT: Duration = Duration::from_millis(200);

/// Work that the network does at a later time.
#[derive(Clone, Copy)]
pub(crate) enum NetEvent {
    /// Continue the handshake of a socket, or deliver its buffered data.
    Transmit(Fd),
    /// Send a keepalive probe.
    Probe(Fd),
}

#[derive(Default)]
struct Socket {
    local: Option<SocketAddr>,
    remote: Option<SocketAddr>,
    /// The socket at the other end, once the connection is established.
    peer: Option<Fd>,
    failure: Option<ErrorKind>,
    unsent: VecDeque<u8>,
    unread: VecDeque<u8>,
    is_write_shut: bool,
    /// Whether no more data can arrive.
    has_ended: bool,
    /// Whether the process has closed the socket, which then only sends its remaining data.
    is_closed: bool,
    is_blocked: bool,
    is_transmitting: bool,
    /// The time for which retransmissions have failed.
    failing_for: Duration,
    /// For a listener, the connections that have not been accepted.
    backlog: VecDeque<Fd>,
    registration: Option<(Fd, usize)>,
}

#[derive(Default)]
struct Poller {
    tokens: BTreeSet<usize>,
    has_tokens: Arc<AtomicBool>,
}

pub(crate) struct Network {
    sockets: BTreeMap<Fd, Socket>,
    listeners: BTreeMap<SocketAddr, Fd>,
    pollers: BTreeMap<Fd, Poller>,
    powered: BTreeSet<IpAddr>,
    /// The pairs of machines that cannot communicate, in both orders.
    cuts: BTreeSet<(IpAddr, IpAddr)>,
    /// The pairs of machines of which the first cannot connect to the second.
    filters: BTreeSet<(IpAddr, IpAddr)>,
    /// The port whose traffic is corrupted, and the number of transmissions among which one is.
    pub(crate) noise: Option<(u16, u64)>,
    last_fd: Fd,
    /// The maximum number of bytes that are sent but not read, per direction.
    window: usize,
    latency_max: Duration,
    rng: Rng,
    /// The events to schedule, with their delays. The owner drains this list.
    pub(crate) later: Vec<(Duration, NetEvent)>,
    /// The pollers that have new tokens. The owner drains this list.
    pub(crate) woken: Vec<Fd>,
}

impl Network {
    pub(crate) fn new(mut rng: Rng) -> Self {
        let (window, latency_max) =
            (2048 << rng.below(8), Duration::from_micros(200 << rng.below(6)));
        let (sockets, listeners, pollers, powered, cuts, later, woken) = Default::default();
        Self {
            sockets,
            listeners,
            pollers,
            powered,
            cuts,
            filters: BTreeSet::new(),
            noise: None,
            last_fd: 0,
            window,
            latency_max,
            rng,
            later,
            woken,
        }
    }

    pub(crate) fn new_fd(&mut self) -> Fd {
        self.last_fd += 1;
        self.last_fd
    }

    fn add(&mut self, socket: Socket) -> Fd {
        let fd = self.new_fd();
        self.sockets.insert(fd, socket);
        fd
    }

    fn socket(&mut self, fd: Fd) -> io::Result<&mut Socket> {
        Ok(self.sockets.get_mut(&fd).ok_or(ErrorKind::BrokenPipe)?)
    }

    /// Switches a machine on or off. The sockets of a machine that loses power vanish without notice.
    pub(crate) fn set_power(&mut self, machine: IpAddr, is_on: bool) {
        if is_on {
            self.powered.insert(machine);
            return;
        }
        self.powered.remove(&machine);
        self.sockets.retain(|_, socket| socket.local.is_none_or(|it| it.ip() != machine));
        self.listeners.retain(|address, _| address.ip() != machine);
        self.probe_unreachable();
    }

    pub(crate) fn cut(&mut self, one: IpAddr, other: IpAddr) {
        self.cuts.extend([(one, other), (other, one)]);
        self.probe_unreachable();
    }

    pub(crate) fn filter(&mut self, from: IpAddr, to: IpAddr) {
        self.filters.insert((from, to));
    }

    pub(crate) fn heal(&mut self) {
        self.cuts.clear();
        self.filters.clear();
        self.noise = None;
    }

    /// Resets a random half of the connections of `machine`. The other ends notice when they send or probe.
    pub(crate) fn reset(&mut self, machine: IpAddr) {
        let is_own = |it: &Socket| it.local.is_some_and(|it| it.ip() == machine);
        let own = self.sockets.iter().filter(|(_, it)| is_own(it));
        for (fd, peer) in Vec::from_iter(own.filter_map(|(fd, it)| Some((*fd, it.peer?)))) {
            if self.rng.below(2) == 0 {
                self.sockets
                    .entry(fd)
                    .and_modify(|it| it.failure = Some(ErrorKind::ConnectionReset));
                self.notify(fd);
                self.probe_later(peer);
            }
        }
    }

    fn is_reachable(&self, socket: &Socket) -> bool {
        let ends = socket.local.zip(socket.remote).map(|(from, to)| (from.ip(), to.ip()));
        let is_filtered = |ends| socket.peer.is_none() && self.filters.contains(ends);
        ends.as_ref().is_none_or(|ends| {
            self.powered.contains(&ends.1) && !self.cuts.contains(ends) && !is_filtered(ends)
        })
    }

    fn probe_unreachable(&mut self) {
        let unreachable =
            self.sockets.iter().filter(|(_, it)| it.peer.is_some() && !self.is_reachable(it));
        for fd in Vec::from_iter(unreachable.map(|(fd, _)| *fd)) {
            self.probe_later(fd);
        }
    }

    fn probe_later(&mut self, fd: Fd) {
        self.later.push((self.rng.span(PATIENCE..=2 * PATIENCE), NetEvent::Probe(fd)));
    }

    pub(crate) fn listen(&mut self, machine: IpAddr, mut address: SocketAddr) -> io::Result<Fd> {
        if !address.ip().is_unspecified() && address.ip() != machine {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        address.set_ip(machine);
        if self.listeners.contains_key(&address) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let fd = self.add(Socket { local: Some(address), ..Socket::default() });
        self.listeners.insert(address, fd);
        Ok(fd)
    }

    pub(crate) fn accept(&mut self, listener: Fd) -> io::Result<(Fd, SocketAddr)> {
        let fd = self.socket(listener)?.backlog.pop_front().ok_or(ErrorKind::WouldBlock)?;
        Ok((fd, self.socket(fd)?.remote.ok_or(ErrorKind::ConnectionAborted)?))
    }

    pub(crate) fn connect(&mut self, machine: IpAddr, remote: SocketAddr) -> Fd {
        let local = SocketAddr::new(machine, 32768 + (self.last_fd % 28000) as u16);
        let fd = self.add(Socket { local: Some(local), remote: Some(remote), ..Socket::default() });
        self.transmit_later(fd);
        fd
    }

    pub(crate) fn peer(&mut self, fd: Fd) -> io::Result<SocketAddr> {
        let socket = self.socket(fd)?;
        let remote = socket.remote.filter(|_| socket.peer.is_some());
        Ok(socket.failure.map_or(remote.ok_or(ErrorKind::NotConnected), Err)?)
    }

    pub(crate) fn send(&mut self, fd: Fd, bytes: &[u8]) -> io::Result<usize> {
        let (window, peer) = (self.window, self.socket(fd)?.peer);
        let unread = peer.and_then(|peer| self.sockets.get(&peer)).map_or(0, |it| it.unread.len());
        let socket = self.socket(fd)?;
        if socket.failure.is_some() || socket.is_write_shut {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let count = bytes.len().min(window.saturating_sub(socket.unsent.len() + unread));
        socket.is_blocked |= count < bytes.len();
        if count == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        socket.unsent.extend(&bytes[..count]);
        self.transmit_later(fd);
        Ok(count)
    }

    pub(crate) fn receive(&mut self, fd: Fd, bytes: &mut [u8]) -> io::Result<usize> {
        let socket = self.socket(fd)?;
        if socket.unread.is_empty() && !socket.has_ended {
            return Err(socket.failure.unwrap_or(ErrorKind::WouldBlock).into());
        }
        let count = io::Read::read(&mut socket.unread, bytes)?;
        if let Some(peer) = socket.peer
            && self.socket(peer).is_ok_and(|it| std::mem::take(&mut it.is_blocked))
        {
            self.notify(peer);
        }
        Ok(count)
    }

    pub(crate) fn shutdown(&mut self, fd: Fd, how: Shutdown) -> io::Result<()> {
        let socket = self.socket(fd)?;
        socket.is_write_shut |= how != Shutdown::Read;
        socket.has_ended |= how != Shutdown::Write;
        self.notify(fd);
        self.transmit_later(fd);
        Ok(())
    }

    /// Closes a socket or a poller.
    pub(crate) fn close(&mut self, fd: Fd) {
        self.pollers.remove(&fd);
        self.listeners.retain(|_, listener| *listener != fd);
        let Ok(socket) = self.socket(fd) else { return };
        (socket.is_closed, socket.is_write_shut, socket.registration) = (true, true, None);
        // Closing a socket with unread data resets the connection, and discards the data that was not sent.
        if !socket.unread.is_empty() {
            socket.unsent.clear();
        }
        std::mem::take(&mut socket.backlog)
            .into_iter()
            .for_each(|unaccepted| self.close(unaccepted));
        self.transmit_later(fd);
    }

    fn transmit_later(&mut self, fd: Fd) {
        if self.socket(fd).is_ok_and(|it| !std::mem::replace(&mut it.is_transmitting, true)) {
            let latency = self.rng.span(self.latency_max / 4..=self.latency_max);
            self.later.push((latency, NetEvent::Transmit(fd)));
        }
    }

    pub(crate) fn handle(&mut self, event: NetEvent) {
        let (NetEvent::Transmit(fd) | NetEvent::Probe(fd)) = event;
        let Some(mut socket) = self.sockets.remove(&fd) else { return };
        let has_changed = match event {
            _ if socket.failure.is_some() || (socket.is_closed && socket.peer.is_none()) => {
                socket.is_transmitting = false;
                false
            }
            NetEvent::Transmit(_) => self.transmit(fd, &mut socket),
            NetEvent::Probe(_) if !self.is_reachable(&socket) => {
                self.fail(&mut socket, ErrorKind::TimedOut)
            }
            NetEvent::Probe(_) => {
                self.live_peer(&socket).is_none()
                    && self.fail(&mut socket, ErrorKind::ConnectionReset)
            }
        };
        if socket.is_transmitting || !socket.is_closed {
            self.sockets.insert(fd, socket);
        }
        if has_changed {
            self.notify(fd);
        }
    }

    fn live_peer(&mut self, socket: &Socket) -> Option<&mut Socket> {
        self.sockets.get_mut(&socket.peer?).filter(|peer| peer.failure.is_none())
    }

    /// Always returns `true`, because the socket has changed.
    fn fail(&mut self, socket: &mut Socket, failure: ErrorKind) -> bool {
        socket.failure = Some(failure);
        socket.peer.into_iter().for_each(|peer| self.probe_later(peer));
        true
    }

    /// Returns `true` if the readiness of the sending socket has changed.
    fn transmit(&mut self, fd: Fd, socket: &mut Socket) -> bool {
        socket.is_transmitting = false;
        if !self.is_reachable(socket) {
            socket.failing_for += RETRANSMIT;
            if socket.failing_for > PATIENCE {
                return self.fail(socket, ErrorKind::TimedOut);
            }
            socket.is_transmitting = true;
            self.later.push((RETRANSMIT, NetEvent::Transmit(fd)));
            return false;
        }
        socket.failing_for = Duration::ZERO;
        let Some(peer_fd) = socket.peer else { return self.establish(fd, socket) };
        let all = socket.unsent.len();
        let count = if self.rng.below(16) == 0 { self.rng.index(all + 1) } else { all };
        if let Some((port, odds)) = self.noise.filter(|_| count > 0)
            && [socket.local, socket.remote].iter().flatten().any(|it| it.port() == port)
            && self.rng.below(odds) == 0
        {
            socket.unsent[self.rng.index(count)] ^= 1 << self.rng.below(8);
        }
        let Some(peer) = self.live_peer(socket) else {
            return self.fail(socket, ErrorKind::ConnectionReset);
        };
        peer.unread.extend(socket.unsent.drain(..count));
        peer.has_ended |= count == all && socket.is_write_shut;
        self.notify(peer_fd);
        if count < all {
            socket.is_transmitting = true;
            self.later.push((self.latency_max, NetEvent::Transmit(fd)));
        }
        false
    }

    fn establish(&mut self, fd: Fd, socket: &mut Socket) -> bool {
        let Some(&listener) = socket.remote.and_then(|remote| self.listeners.get(&remote)) else {
            return self.fail(socket, ErrorKind::ConnectionRefused);
        };
        let (local, remote) = (socket.remote, socket.local);
        let accepted = self.add(Socket { local, remote, peer: Some(fd), ..Socket::default() });
        socket.peer = Some(accepted);
        self.socket(listener).expect("a bound address has a socket").backlog.push_back(accepted);
        self.notify(listener);
        true
    }

    pub(crate) fn new_poller(&mut self) -> Fd {
        let fd = self.new_fd();
        self.pollers.insert(fd, Poller::default());
        fd
    }

    pub(crate) fn register(&mut self, poller: Fd, fd: Fd, token: usize) {
        if let Ok(socket) = self.socket(fd) {
            socket.registration = Some((poller, token));
            self.notify(fd);
        }
    }

    fn notify(&mut self, fd: Fd) {
        if let Some((poller, token)) = self.socket(fd).ok().and_then(|it| it.registration) {
            self.wake(poller, token);
        }
    }

    pub(crate) fn wake(&mut self, fd: Fd, token: usize) {
        if let Some(poller) = self.pollers.get_mut(&fd) {
            poller.tokens.insert(token);
            poller.has_tokens.store(true, Ordering::Relaxed);
            self.woken.push(fd);
        }
    }

    /// Returns a flag that is set while the poller has tokens.
    pub(crate) fn has_tokens(&self, fd: Fd) -> Arc<AtomicBool> {
        self.pollers.get(&fd).map(|poller| Arc::clone(&poller.has_tokens)).unwrap_or_default()
    }

    pub(crate) fn take_tokens(&mut self, fd: Fd) -> Vec<usize> {
        let Some(poller) = self.pollers.get_mut(&fd) else { return Vec::new() };
        poller.has_tokens.store(false, Ordering::Relaxed);
        std::mem::take(&mut poller.tokens).into_iter().collect()
    }
}
