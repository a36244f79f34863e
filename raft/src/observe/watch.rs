//! The thread that monitors a group's nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster::threads::Threads;
use cluster::{Emitted, NodeId, Port};
use crossbeam_channel::Receiver;
use platform::thread::JoinHandle;

use super::{Meter, ON, events, metrics};
use crate::client::ClientState;
use crate::{Event, Handle, MemberStatus, Raft, StateMachine};

/// The interval between status polls, which is also their timeout.
const EVERY: Duration = Duration::from_secs(1);

/// A monitoring thread that runs until the group's nodes stop. Dropping this value joins the thread.
pub(crate) struct Watch(Option<JoinHandle<()>>);

impl Watch {
    /// Starts monitoring `cluster` through `handle`, if metrics or tracing are compiled in.
    ///
    /// # Panics
    /// Panics if the operating system cannot start a thread.
    pub(crate) fn start<S: StateMachine>(
        group: &Arc<str>,
        cluster: &Threads<Raft<S>>,
        handle: &Handle<S>,
    ) -> Self {
        let start = || watch(group, cluster.subscribe(), handle.members(), handle);
        Self(ON.then(|| start().expect("a thread can be started")))
    }
}

/// Starts a detached thread that monitors `nodes` through `port`, if metrics or tracing are compiled in.
pub(crate) fn watch_port<S: StateMachine>(
    group: &str,
    receiver: Receiver<Emitted<Event>>,
    nodes: &[NodeId],
    port: Arc<dyn Port<Raft<S>>>,
) -> io::Result<()> {
    if !ON {
        return Ok(());
    }
    // The polls are neither logged nor counted. Their failures can be normal, for example when all nodes stop at once.
    let timer = port.timer();
    let client = ClientState::new(port, timer, Meter::silent(), usize::MAX);
    watch(&Arc::from(group), receiver, nodes, &Handle::new(client, EVERY)).map(drop)
}

/// Starts a thread that reports `receiver` and polls the status of `nodes` through `handle`, until the event channel
/// closes.
fn watch<S: StateMachine>(
    group: &Arc<str>,
    receiver: Receiver<Emitted<Event>>,
    nodes: &[NodeId],
    handle: &Handle<S>,
) -> io::Result<JoinHandle<()>> {
    let mut watcher = Watcher {
        group: Arc::clone(group),
        nodes: nodes.iter().map(|&id| Watched::new(group, id)).collect(),
        handle: handle.with_timeout(EVERY),
    };
    let watch = move || {
        let mut next = platform::now();
        loop {
            match platform::sync::receive(
                &receiver,
                next.saturating_duration_since(platform::now()),
            ) {
                Ok(emitted) => watcher.on_event(emitted.node, &emitted.event),
                Err(error) if error.is_timeout() => {
                    watcher.sample();
                    next = platform::now() + EVERY;
                }
                // The nodes have stopped.
                Err(_) => return watcher.nodes.iter_mut().for_each(|it| it.metrics.sampled(None)),
            }
        }
    };
    platform::thread::spawn("raft watch", Box::new(watch))
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            // A panic in a recorder has already been reported on that thread.
            let _ = thread.join();
        }
    }
}

struct Watcher<S: StateMachine> {
    group: Arc<str>,
    nodes: Vec<Watched>,
    handle: Handle<S>,
}

struct Watched {
    id: NodeId,
    metrics: metrics::Node,
    /// The number of consecutive status polls that have failed.
    missed: u32,
    /// Whether the node was last logged as reachable.
    up: bool,
    recognition: Option<MemberStatus>,
}

impl Watched {
    fn new(group: &str, id: NodeId) -> Self {
        Self { id, metrics: metrics::Node::new(group, id), missed: 0, up: true, recognition: None }
    }
}

impl<S: StateMachine> Watcher<S> {
    fn on_event(&self, node: NodeId, event: &Event) {
        events::on_event(&self.group, node, event);
        if let Some(watched) = self.nodes.iter().find(|watched| watched.id == node) {
            watched.metrics.on_event(event);
        }
    }

    fn sample(&mut self) {
        let calls: Vec<_> = self.nodes.iter().map(|node| self.handle.status(node.id)).collect();
        for (watched, call) in self.nodes.iter_mut().zip(calls) {
            let answer = call.wait();
            watched.metrics.sampled(answer.as_ref().ok());
            let recognition = answer.as_ref().ok().map(|status| status.recognition);
            if let Some(recognition) = recognition
                && watched.recognition.replace(recognition) != Some(recognition)
            {
                events::on_member_status(&self.group, watched.id, recognition);
            }
            watched.missed = if answer.is_ok() { 0 } else { watched.missed.saturating_add(1) };
            // Do not log a single miss, because the node may be busy or shutting down.
            if watched.missed != 1 && watched.up != answer.is_ok() {
                watched.up = answer.is_ok();
                events::on_reachability(&self.group, watched.id, answer.err().as_ref());
            }
        }
    }
}
