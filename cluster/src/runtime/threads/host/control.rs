//! Handles control commands from the cluster's owner: start, stop, queries and fault injection.

use crate::runtime::store::{Store, StoreError};
use crate::{Boot, ClockFault, DiskFault, NoAnswer, Node, NodeState, Now, Timestamp};

use super::{DiskAccess, Host, Sync, Then, no_effects};
use crate::runtime::threads::mailbox::{Control, Mail, NEEDS_ATTENTION};
use crate::runtime::threads::scheduler::Until;

impl<N: Node> Host<N> {
    pub(super) fn obey(&mut self, now: Now, control: Control) -> Then {
        match control {
            Control::State(reply) => reply.send(self.state(now)),
            Control::Gauges(tell) => {
                let node = self.node.as_ref().filter(|_| !self.paused);
                let problem = node.and_then(N::problem).map(|_| (NEEDS_ATTENTION, 1));
                tell(node.map(|node| node.gauges().into_iter().chain(problem).collect()));
            }
            Control::Refusal(reply) => reply.send(self.setup.notice.refusal()),
            #[cfg(feature = "net")]
            Control::Report(reply) => reply.send(crate::runtime::threads::mailbox::NodeReport {
                state: self.state(now),
                gauges: self
                    .node
                    .as_ref()
                    .filter(|_| !self.paused)
                    .map(N::gauges)
                    .unwrap_or_default(),
                problem: self.node.as_ref().and_then(N::problem),
                is_founding: self.node.as_ref().is_some_and(N::is_founding),
            }),
            #[cfg(feature = "net")]
            Control::Refuse(refusal) => {
                self.setup.notice.set_refusal(Some(refusal));
                self.crash(false);
            }
            // The effects that this batch has produced so far are lost, as they may be in a real crash.
            Control::Crash { power_loss } => self.crash(power_loss),
            Control::CrashAfter(effects) => {
                self.crash_after = self.node.is_some().then_some(effects);
            }
            Control::Restart => {
                self.crash_after = None;
                if self.node.is_none() {
                    self.boot();
                }
            }
            Control::Pause => {
                if self.node.is_some() {
                    self.finish_batch(now, DiskAccess::Allowed);
                    // Finishing the batch may have crashed the node.
                    self.paused = self.node.is_some();
                }
            }
            Control::Resume => {
                self.paused = false;
                for (input, _on_delivered) in std::mem::take(&mut self.held) {
                    self.handle(now, input);
                }
            }
            Control::Clock(ClockFault { drift_ppm, jump_nanos }) => {
                let at = self.true_now();
                self.clock.drift(at, drift_ppm);
                self.clock.jump_wall(at, jump_nanos);
            }
            Control::Disk(fault) => self.change_disk(fault),
            Control::Rot { at_ppm, damage } => self.setup.storage.rot(at_ppm, damage),
            Control::Wipe => {
                self.crash(false);
                self.setup.storage.wipe();
                self.is_disk_replaced = true;
            }
            Control::Stop => {
                self.stopped = true;
                return Then::Stop;
            }
        }
        Then::GoOn
    }

    fn change_disk(&mut self, fault: DiskFault) {
        self.setup.storage.misbehave(fault);
        if let Some(Sync { ends, .. }) = &mut self.sync {
            *ends = match ends {
                _ if fault.stalled => None,
                Some(ends) => Some(*ends),
                None => Some(platform::now()),
            };
        }
    }

    pub(super) fn boot(&mut self) {
        let records = match self.setup.storage.boot(self.setup.id) {
            Ok(records) => records,
            Err(refusal) => {
                self.setup.notice.set_refusal(Some(refusal));
                return;
            }
        };
        let at = self.true_now();
        let origin = Timestamp::from_nanos(self.setup.rng.below(3_600_000_000_000));
        self.clock.reboot(at, origin);
        self.effects = no_effects::<N>();
        let boot = Boot {
            id: self.setup.id,
            members: self.setup.members.clone(),
            now: self.now(),
            seed: self.setup.rng.next(),
            records,
        };
        match N::boot(&self.setup.config, boot, &mut self.effects) {
            Ok(mut node) => {
                node.set_waker(self.setup.waker.clone());
                if self.is_disk_replaced {
                    node.on_disk_replaced(self.now(), &mut self.effects);
                }
                self.node = Some(node);
                self.setup.notice.set_refusal(None);
            }
            Err(refusal) => {
                self.setup.notice.set_refusal(Some(refusal.into()));
                // Discard the effects of the failed boot.
                self.effects = no_effects::<N>();
                // Close the store, since no node is using it.
                self.setup.storage.crash(false, &mut self.setup.rng);
            }
        }
        self.finish_batch(self.now(), DiskAccess::Allowed);
        self.setup.transport.note_boot();
    }

    /// Takes the node down after it has called [`fail_node`](crate::store::fail_node). Returns `None` if the host was
    /// stopped.
    pub(in crate::runtime::threads) fn fail(&mut self, error: StoreError) -> Option<Until> {
        self.die_of(error);
        // `crash` skips these two steps if the node failed while booting.
        self.effects = no_effects::<N>();
        self.setup.storage.crash(false, &mut self.setup.rng);
        self.flush_outputs();
        (!self.stopped).then(|| self.until())
    }

    /// Drops the node, and fails its pending requests with `NoAnswer::Lost`.
    pub(super) fn crash(&mut self, power_loss: bool) {
        if self.node.take().is_none() {
            return;
        }
        self.crash_after = None;
        self.sync = None;
        self.waiting.clear();
        self.setup.storage.crash(power_loss, &mut self.setup.rng);
        self.paused = false;
        self.effects = no_effects::<N>();
        self.held.clear();
        for (request, reply) in std::mem::take(&mut self.asked) {
            self.answer(request, reply, Err(NoAnswer::Lost));
        }
    }

    pub(super) fn state(&self, now: Now) -> NodeState {
        match &self.node {
            None => NodeState::Down,
            Some(_) if self.paused => NodeState::Paused,
            Some(node) => NodeState::Up(node.standing(now)),
        }
    }
}

/// Completes all pending requests, whether the host was stopped or its node panicked.
impl<N: Node> Drop for Host<N> {
    fn drop(&mut self) {
        // Close the store only on a clean stop. A node that has crashed or failed has already dropped its store.
        let store = if self.stopped { self.setup.storage.take_store() } else { None };
        self.crash(false);
        // Bound the loop, because senders may refill the inbox as fast as it is drained.
        for _ in 0..self.setup.inbox.len() + usize::from(self.put_back.is_some()) {
            let Some(mail) = self.next_mail() else { break };
            match mail {
                Mail::Request { id, reply, .. } => {
                    self.answer(id, reply, Err(NoAnswer::Unreachable));
                }
                Mail::Requests { first, bodies } => {
                    for (id, _) in first.following().zip(bodies) {
                        self.answer(id, None, Err(NoAnswer::Unreachable));
                    }
                }
                Mail::Several { first, requests } => {
                    for (id, (_, reply)) in first.following().zip(requests) {
                        self.answer(id, Some(reply), Err(NoAnswer::Unreachable));
                    }
                }
                Mail::Control(_) | Mail::Subscribe(_) | Mail::Message { .. } | Mail::Wake => {}
                #[cfg(feature = "net")]
                Mail::News(_) => {}
            }
        }
        self.flush_outputs();
        // Closing the store is slow, so do it last, after closing the inbox. The next boot detects a failure.
        self.setup.inbox = crossbeam_channel::never();
        let _ = store.map(Store::close);
    }
}
