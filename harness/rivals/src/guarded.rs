//! Catches panics in a reference implementation, so that a panic stops only the affected node and not the suite.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use cluster::{
    Boot, CorruptRecords, EffectsOf, Epoch, InputOf, InvalidConfig, Members, Node, Now, Redirect,
    Role, Standing, Timestamp,
};

use super::replica::{Ask, Replica, RivalNode};
use failures::operations::Answer;

/// A node wrapper that treats a panic as a process abort.
///
/// After a panic, the node ignores all inputs and sends nothing until the scenario restarts it. Its clients receive no
/// responses.
pub struct Guarded<N> {
    node: Option<N>,
    panic: Option<String>,
    /// The empty replica that is reported for a dead node.
    empty: Replica,
}

impl<N> Guarded<N> {
    /// Returns the panic message, if the node has panicked.
    pub fn panic(&self) -> Option<&str> {
        self.panic.as_deref()
    }

    /// Calls `f` on the node, unless the node is already dead.
    fn guard(&mut self, f: impl FnOnce(&mut N)) {
        let Some(node) = &mut self.node else { return };
        // The node is dropped after a panic, so its inconsistent state is never observed.
        if let Err(message) = caught(|| f(node)) {
            self.node = None;
            self.panic = Some(message);
        }
    }
}

thread_local! {
    /// Whether this thread is running the code of a reference implementation.
    static IS_GUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `f`, and returns the panic message if `f` panics. The panic is not printed, because the suite reports it and a
/// backtrace from a passing run would obscure real failures.
fn caught<T>(f: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_GUARDED.get() {
                print(panic);
            }
        }));
    });
    let before = IS_GUARDED.replace(true);
    let done = panic::catch_unwind(AssertUnwindSafe(f));
    IS_GUARDED.set(before);
    done.map_err(|panic| panic_message(&*panic))
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason").to_owned()
}

impl<N: RivalNode> Guarded<N> {
    /// Returns the node's replica of the registers, or an empty replica if the node is dead.
    pub fn replica(&self) -> &Replica {
        self.node.as_ref().map_or(&self.empty, N::replica)
    }
}

impl<N: RivalNode> Node for Guarded<N> {
    type Config = N::Config;
    type Request = Ask;
    type Response = Answer;
    type Message = N::Message;
    type Record = N::Record;
    type Event = N::Event;

    fn validate(config: &N::Config, members: &Members) -> Result<(), InvalidConfig> {
        N::validate(config, members)
    }

    fn boot(
        config: &N::Config,
        boot: Boot<N::Record>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let (node, position) = (boot.id, boot.records.len());
        let booted = caught(|| N::boot(config, boot, out))
            .unwrap_or_else(|problem| Err(CorruptRecords { node, position, problem }))?;
        Ok(Self { node: Some(booted), panic: None, empty: Replica::default() })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        self.guard(|node| node.handle(now, input, out));
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.guard(|node| node.flush(now, out));
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.node.as_ref().and_then(N::deadline)
    }

    fn standing(&self, now: Now) -> Standing {
        let nobody = Standing { role: Role::Follower, epoch: Epoch::ZERO, leader: None };
        self.node.as_ref().map_or(nobody, |node| node.standing(now))
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        self.node.as_ref().map(N::gauges).unwrap_or_default()
    }

    fn redirect(response: &Answer) -> Option<Redirect> {
        N::redirect(response)
    }
}
