//! TCP relays on loopback, for nodes that have no network namespaces.
//!
//! A relay forwards bytes in order, like the connections at its ends. During a cut, data waits in the relay and arrives
//! when the cut is healed. A node that dials during a cut connects but receives nothing. A delay holds back a chunk and
//! all later data on that connection. A relay cannot lose or duplicate data without violating TCP's guarantees, so it
//! rejects those faults.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use cluster::{Cuts, LinkFault, Rng};

/// The interval at which a thread that is blocked on a socket checks for shutdown.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for connecting to a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of connections per relay. Further connections are closed.
const CONNECTIONS_MAX: usize = 64;
/// The maximum size of a forwarded chunk, in bytes.
const CHUNK_BYTES: usize = 16 * 1_024;

/// TCP relays between numbered nodes, which apply cuts and delays. Dropping this value stops them.
pub struct Relays {
    /// The address at which one node dials another, if every pair has a relay.
    mesh: BTreeMap<(usize, usize), SocketAddr>,
    addresses: Vec<SocketAddr>,
    rules: Arc<Rules>,
    threads: Vec<JoinHandle<()>>,
}

/// The current link faults, shared by all relays.
struct Rules {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    cuts: Cuts,
    links: LinkFault,
    rng: Rng,
    is_stopped: bool,
}

/// A direction of a link.
#[derive(Clone, Copy, Debug)]
struct Way {
    from: usize,
    to: usize,
}

impl Way {
    fn back(self) -> Self {
        Self { from: self.to, to: self.from }
    }
}

/// The link that a connection crosses, and the address to which it leads.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    way: Way,
    target: SocketAddr,
}

impl Route {
    /// Creates a route from node index `from` to node index `to`, which listens at `target`.
    pub fn new(from: usize, to: usize, target: SocketAddr) -> Self {
        Self { way: Way { from, to }, target }
    }
}

type Router = Arc<dyn Fn(&TcpStream) -> Route + Send + Sync>;

impl Relays {
    /// Creates a network of `nodes` nodes that has no relays yet. `seed` determines the delays.
    pub fn empty(nodes: usize, seed: u64) -> Self {
        let state = State {
            cuts: Cuts::none(nodes),
            links: LinkFault::default(),
            rng: Rng::from_seed(seed),
            is_stopped: false,
        };
        let rules = Arc::new(Rules { state: Mutex::new(state), changed: Condvar::new() });
        Self { mesh: BTreeMap::new(), addresses: Vec::new(), rules, threads: Vec::new() }
    }

    /// Creates a relay for each ordered pair of the nodes that listen at the given addresses.
    pub(super) fn new(listening: &[SocketAddr], seed: u64) -> io::Result<Self> {
        let mut relays = Self::empty(listening.len(), seed);
        for from in 0..listening.len() {
            for (to, &target) in listening.iter().enumerate().filter(|&(to, _)| to != from) {
                let address = relays.add(move |_| Route::new(from, to, target))?;
                relays.mesh.insert((from, to), address);
            }
        }
        Ok(relays)
    }

    /// Starts a relay that calls `route` for each new connection. Returns the relay's address.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn add(
        &mut self,
        route: impl Fn(&TcpStream) -> Route + Send + Sync + 'static,
    ) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (address, rules) = (listener.local_addr()?, Arc::clone(&self.rules));
        let route: Router = Arc::new(route);
        self.addresses.push(address);
        self.threads.push(std::thread::spawn(move || accept(&listener, &route, &rules)));
        Ok(address)
    }

    /// Returns the address of the relay from node index `from` to node index `to`, if there is one.
    pub(super) fn address(&self, from: usize, to: usize) -> Option<SocketAddr> {
        self.mesh.get(&(from, to)).copied()
    }

    /// Replaces the active cuts and link faults.
    ///
    /// # Errors
    /// Fails if `links` loses or duplicates data.
    pub fn rule(&self, cuts: &Cuts, links: &LinkFault) -> Result<(), &'static str> {
        if links.loss_ppm > 0 || links.duplicate_ppm > 0 {
            return Err("a TCP relay cannot lose or duplicate data");
        }
        let mut state = self.rules.lock();
        state.cuts = cuts.clone();
        state.links = *links;
        self.rules.changed.notify_all();
        Ok(())
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.rules.lock().is_stopped = true;
        self.rules.changed.notify_all();
        for address in &self.addresses {
            // Connect to wake the thread that is blocked in `accept`.
            let _ = TcpStream::connect_timeout(address, CONNECT_TIMEOUT);
        }
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Rules {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_stopped(&self) -> bool {
        self.lock().is_stopped
    }

    /// Waits until none of `ways` is cut. Returns `false` if the relays were stopped.
    fn await_open(&self, ways: &[Way]) -> bool {
        let shut = |state: &mut State| {
            !state.is_stopped && ways.iter().any(|way| state.cuts.is_cut(way.from, way.to))
        };
        let state = self.changed.wait_while(self.lock(), shut);
        !state.unwrap_or_else(PoisonError::into_inner).is_stopped
    }

    /// Waits until a chunk may travel in the direction `way`. Returns `false` if the relays were stopped.
    fn pass(&self, way: Way) -> bool {
        let mut state = self.lock();
        let LinkFault { delay_ppm, delay_max, .. } = state.links;
        let held = state.rng.chance(delay_ppm);
        let wait = if held { state.rng.span(Duration::ZERO..=delay_max) } else { Duration::ZERO };
        drop(self.changed.wait_timeout_while(state, wait, |state| !state.is_stopped));
        self.await_open(&[way])
    }
}

/// Accepts connections and forwards them, until the relays are stopped.
fn accept(listener: &TcpListener, route: &Router, rules: &Arc<Rules>) {
    let mut carried: Vec<JoinHandle<()>> = Vec::new();
    for caller in listener.incoming() {
        if rules.is_stopped() {
            break;
        }
        carried.retain(|connection| !connection.is_finished());
        let Ok(caller) = caller else { continue };
        if carried.len() < CONNECTIONS_MAX {
            let (route, rules) = (Arc::clone(route), Arc::clone(rules));
            carried.push(std::thread::spawn(move || carry(&caller, route(&caller), &rules)));
        }
    }
    for connection in carried {
        let _ = connection.join();
    }
}

/// Forwards a connection in both directions until either end closes it.
fn carry(caller: &TcpStream, Route { way, target }: Route, rules: &Rules) {
    // The TCP handshake needs both directions.
    if !rules.await_open(&[way, way.back()]) {
        return;
    }
    let Ok(called) = TcpStream::connect_timeout(&target, CONNECT_TIMEOUT) else { return };
    let pump = |from: &TcpStream, to: &TcpStream, way: Way| {
        // When either direction ends, for any reason, close both sockets.
        let _ = pump(from, to, way, rules);
        let _ = from.shutdown(Shutdown::Both);
        let _ = to.shutdown(Shutdown::Both);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| pump(&called, caller, way.back()));
        pump(caller, &called, way);
    });
}

fn pump(mut from: &TcpStream, to: &TcpStream, way: Way, rules: &Rules) -> io::Result<()> {
    from.set_nodelay(true)?;
    from.set_read_timeout(Some(POLL_INTERVAL))?;
    from.set_write_timeout(Some(POLL_INTERVAL))?;
    let mut piece = vec![0; CHUNK_BYTES];
    while !rules.is_stopped() {
        match from.read(&mut piece) {
            Ok(0) => return Ok(()),
            Ok(len) if rules.pass(way) => write(to, &piece[..len], rules)?,
            Ok(_) => return Ok(()),
            Err(error) if is_transient(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn write(mut to: &TcpStream, mut bytes: &[u8], rules: &Rules) -> io::Result<()> {
    while !bytes.is_empty() && !rules.is_stopped() {
        match to.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(len) => bytes = &bytes[len..],
            Err(error) if is_transient(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns `true` if `error` is only a polling timeout or an interruption.
fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    matches!(error.kind(), Interrupted | TimedOut | WouldBlock)
}
