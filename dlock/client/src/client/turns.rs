//! Serializes one client's updates of the same record. Concurrent updates would only conflict with each other.

use std::collections::{HashMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use crate::backend::Notifier;
use crate::backend::task::{locked, random_id, sleep};

/// A fair async mutex for each name.
#[derive(Default)]
pub(super) struct Turns {
    queues: Mutex<HashMap<String, VecDeque<u64>>>,
    notifier: Notifier,
}

pub(super) struct Turn<'a> {
    turns: &'a Turns,
    name: &'a str,
    id: u64,
}

impl Turns {
    pub(super) async fn wait<'a>(&'a self, name: &'a str) -> Turn<'a> {
        let turn = Turn { turns: self, name, id: random_id() };
        locked(&self.queues).entry(name.to_owned()).or_default().push_back(turn.id);
        let is_first = || locked(&self.queues)[name][0] == turn.id;
        if !is_first() {
            self.notifier.until(turn.id, || is_first().then_some(())).await;
            // Leave the stack of the previous task, so that a long queue of immediate failures cannot overflow it.
            sleep(Duration::from_micros(50)).await;
        }
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = locked(&self.turns.queues);
        let Some(queue) = queues.get_mut(self.name) else { return };
        queue.retain(|&id| id != self.id);
        if let Some(&next) = queue.front() {
            drop(queues);
            self.turns.notifier.notify(next);
        } else {
            queues.remove(self.name);
        }
    }
}
