//! Model checking of the lock table. Explores every order of commands from a few owners, and checks the responses that
//! the owners receive.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::time::Duration;

use cluster::explore::{Broken, Fingerprint, Space, search};
use dlock::{
    Action, AttemptId, Change, Command, Config, Error, FencingToken, LockTable, LogTime, Outcome,
    Output, Owner, Reply, Resource, WaitEnd,
};

use super::Run;
use super::model::broken;

/// Violated if fencing tokens do not increase between holders, or change during a hold.
pub(super) const FENCING: &str = "fencing";
/// Violated if two owners are granted the lock at the same time.
pub(super) const MUTUAL_EXCLUSION: &str = "mutual exclusion";
/// Violated if a waiter is served before an earlier waiter.
pub(super) const FIRST_COME: &str = "first come, first served";
/// Violated if a free lock is not granted to its waiters.
pub(super) const DEADLOCK_FREEDOM: &str = "deadlock freedom";
/// Violated if an attempt takes effect twice, or after it was reported as failed.
pub(super) const EXACTLY_ONCE: &str = "exactly-once";
/// Violated if the lock table is internally inconsistent.
pub(super) const LOCK_TABLE: &str = "lock table";

const TTL: Duration = Duration::from_millis(20);
/// The wait timeout. One wait is shorter than a lease, and two consecutive waits are longer.
const WAIT: Duration = Duration::from_millis(15);

/// The state space of all sequences of up to `commands` commands on one lock.
pub(super) struct Table {
    owners: Vec<Owner>,
    attempts: u64,
    commands: u8,
}

/// The lock table and the clients' view of it.
#[derive(Clone)]
pub(super) struct State {
    table: LockTable,
    view: ClientView,
    /// The number of commands so far. It is excluded from the fingerprint, because each state is first reached by a
    /// shortest path, which leaves the most commands.
    commands: u8,
}

/// The clients' view of the lock, derived from the responses that they received.
#[derive(Clone, Hash, Default)]
struct ClientView {
    newest: FencingToken,
    holder: Option<Holder>,
    /// The queued attempts, in arrival order.
    queue: Vec<Waiting>,
    /// The attempts that were reported as ended without holding the lock.
    ended: BTreeSet<(Owner, AttemptId)>,
    /// The number of attempts that each owner has made.
    made: Vec<u64>,
}

#[derive(Clone, Hash)]
struct Holder {
    owner: Owner,
    token: FencingToken,
    /// The attempts through which the owner holds the lock, oldest first.
    attempts: Vec<AttemptId>,
    until: LogTime,
}

#[derive(Clone, Hash)]
struct Waiting {
    owner: Owner,
    attempt: AttemptId,
    deadline: LogTime,
}

impl Table {
    fn new(owners: usize, attempts: u64, commands: u8) -> Self {
        let owners = ["ann", "bob", "cleo"].into_iter().take(owners).map(Owner::new).collect();
        Self { owners, attempts, commands }
    }

    /// Returns the actions that clients can submit next, regardless of timing.
    fn actions(&self, view: &ClientView) -> Vec<Action> {
        let mut actions = vec![Action::Tick];
        let resource = Resource::new("x");
        // Owners are symmetric, so introduce each owner only after the previous owner has acted.
        let come = view.made.iter().take_while(|&&made| made > 0).count();
        for (place, owner) in self.owners.iter().enumerate().take(come + 1) {
            let made = view.made.get(place).copied().unwrap_or(0);
            for number in 1..=self.attempts.min(made + 1) {
                let attempt = AttemptId::new(number);
                for wait in [None, Some(WAIT)] {
                    let (resource, owner) = (resource.clone(), owner.clone());
                    actions.push(Action::Acquire { resource, owner, attempt, ttl: TTL, wait });
                }
                let (resource, owner) = (resource.clone(), owner.clone());
                actions.push(Action::Cancel { resource, owner, attempt });
            }
            if made == 0 {
                continue;
            }
            // Clients know only the tokens of the last two grants.
            let newest = view.newest.get();
            for token in (newest.saturating_sub(1).max(1)..=newest).map(FencingToken::new) {
                for attempt in [None, Some(AttemptId::new(1))] {
                    let (resource, owner) = (resource.clone(), owner.clone());
                    actions.push(Action::Release { resource, owner, token, attempt });
                }
                let (resource, owner) = (resource.clone(), owner.clone());
                actions.push(Action::Renew { resource, owner, token, ttl: TTL });
            }
        }
        actions
    }
}

impl Space for Table {
    type State = State;
    type Choice = Command;

    fn start(&self) -> Result<State, Broken> {
        let view = ClientView { made: vec![0; self.owners.len()], ..ClientView::default() };
        Ok(State { table: config().table(), view, commands: 0 })
    }

    fn choices(&self, state: &State) -> Vec<Command> {
        if state.commands == self.commands {
            return Vec::new();
        }
        let now = state.table.time();
        let times: Vec<LogTime> =
            [Some(now), state.view.next_deadline()].into_iter().flatten().collect();
        let actions = self.actions(&state.view).into_iter();
        actions
            .flat_map(|action| times.iter().map(move |&at| Command { at, action: action.clone() }))
            .collect()
    }

    fn take(&self, state: &State, command: &Command) -> Result<State, Broken> {
        let mut next = state.clone();
        next.commands += 1;
        let output = next.table.apply_command(command);
        next.view.hear(&self.owners, command, &output)?;
        next.table.check().map_err(|what| Broken { guarantee: LOCK_TABLE, what })?;
        Ok(next)
    }

    fn fingerprint(&self, state: &State) -> u128 {
        Fingerprint::of(|into| {
            state.table.hash(into);
            state.view.hash(into);
        })
    }

    fn describe(&self, state: &State, command: &Command) -> String {
        let output = state.table.clone().apply_command(command);
        let (at, action) = (command.at, &command.action);
        format!("{at:?} {action:?} → {:?}, {:?}", output.outcome, output.changes)
    }
}

// Updates the clients' view from each output, and checks the output against that view.
impl ClientView {
    fn next_deadline(&self) -> Option<LogTime> {
        let held = self.holder.as_ref().map(|holder| holder.until);
        self.queue.iter().map(|waiting| waiting.deadline).chain(held).min()
    }

    fn position(&self, owner: &Owner, attempt: AttemptId) -> Option<usize> {
        self.queue.iter().position(|it| it.owner == *owner && it.attempt == attempt)
    }

    fn hear(&mut self, owners: &[Owner], command: &Command, output: &Output) -> Result<(), Broken> {
        if let Action::Acquire { owner, attempt, .. } | Action::Cancel { owner, attempt, .. } =
            &command.action
            && let Some(place) = owners.iter().position(|it| it == owner)
        {
            self.made[place] = self.made[place].max(attempt.get());
        }
        for change in &output.changes {
            self.changed(command, &output.outcome, change)?;
        }
        match &output.outcome {
            Outcome::Ticked => {}
            Outcome::Queued(_) => self.queued(command),
            Outcome::Answer(Ok(reply)) => self.answered(command, reply)?,
            Outcome::Answer(Err(error)) => self.refused(command, error)?,
        }
        self.check(command.at)
    }

    fn changed(
        &mut self,
        command: &Command,
        outcome: &Outcome,
        change: &Change,
    ) -> Result<(), Broken> {
        match change {
            Change::Expired { owner, token, .. } => {
                let Some(holder) = self.holder.take() else {
                    return broken(LOCK_TABLE, format!("the lease of {owner} ended; it had none"));
                };
                if (&holder.owner, holder.token) != (owner, *token) || holder.until > command.at {
                    let (now, until) = (command.at, holder.until);
                    let what = format!("{owner} lost {token} at {now:?}, had it until {until:?}");
                    return broken(MUTUAL_EXCLUSION, what);
                }
            }
            Change::WaitEnded { owner, attempt, why, .. } => {
                let Some(place) = self.position(owner, *attempt) else {
                    let what = format!("the wait of {owner} {attempt:?} ended; it did not wait");
                    return broken(LOCK_TABLE, what);
                };
                let waiting = self.queue.remove(place);
                if *why == WaitEnd::TimedOut && waiting.deadline > command.at {
                    let what = format!("{owner} {attempt:?} waits until {:?}", waiting.deadline);
                    return broken(FIRST_COME, what);
                }
                self.ended.insert((owner.clone(), *attempt));
            }
            Change::Granted { owner, attempt, token, expires_at, holds, .. } => {
                self.clear_holder(command, outcome, owner);
                self.dequeue(owner, *attempt)?;
                self.granted(command.at, owner, *attempt, *token, *expires_at)?;
                self.count(owner, *attempt, *holds)?;
            }
        }
        Ok(())
    }

    /// Clears the holder if `command` released its last hold, which allowed `next` to be served.
    fn clear_holder(&mut self, command: &Command, outcome: &Outcome, next: &Owner) {
        let Some(holder) = self.holder.as_ref().filter(|holder| holder.owner != *next) else {
            return;
        };
        let gone = match (&command.action, outcome) {
            (Action::Release { owner, .. }, Outcome::Answer(Ok(Reply::Released { .. }))) => {
                *owner == holder.owner && holder.attempts.len() == 1
            }
            (Action::Cancel { owner, attempt, .. }, _) => {
                *owner == holder.owner && holder.attempts == [*attempt]
            }
            _ => false,
        };
        if gone {
            self.holder = None;
        }
    }

    /// Removes a served waiter from the queue. The waiter must be first in the queue or belong to the current holder.
    fn dequeue(&mut self, owner: &Owner, attempt: AttemptId) -> Result<(), Broken> {
        let Some(place) = self.position(owner, attempt) else {
            return broken(EXACTLY_ONCE, format!("{owner} {attempt:?} was granted, out of line"));
        };
        let comes_along = self.holder.as_ref().is_some_and(|holder| holder.owner == *owner);
        if place > 0 && !comes_along {
            let first = &self.queue[0].owner;
            return broken(FIRST_COME, format!("{owner} was served before {first}"));
        }
        self.queue.remove(place);
        Ok(())
    }

    /// Checks and records a grant to `owner`.
    fn granted(
        &mut self,
        at: LogTime,
        owner: &Owner,
        attempt: AttemptId,
        token: FencingToken,
        until: LogTime,
    ) -> Result<(), Broken> {
        if self.ended.contains(&(owner.clone(), attempt)) {
            let what = format!("{owner} {attempt:?} was granted after it was reported as ended");
            return broken(EXACTLY_ONCE, what);
        }
        match &mut self.holder {
            Some(holder) if holder.owner != *owner => {
                let (other, end) = (&holder.owner, holder.until);
                let what = format!("{owner} was granted at {at:?}, {other} holds until {end:?}");
                broken(MUTUAL_EXCLUSION, what)
            }
            Some(holder) if holder.token != token => {
                let what = format!("{owner} holds {}, but was granted {token}", holder.token);
                broken(FENCING, what)
            }
            Some(holder) => {
                if !holder.attempts.contains(&attempt) {
                    holder.attempts.push(attempt);
                }
                holder.until = holder.until.max(until);
                Ok(())
            }
            None if token <= self.newest => {
                broken(FENCING, format!("{owner} was granted {token} after {}", self.newest))
            }
            None => {
                self.newest = token;
                let (owner, attempts) = (owner.clone(), vec![attempt]);
                self.holder = Some(Holder { owner, token, attempts, until });
                Ok(())
            }
        }
    }

    /// Checks the hold count that was reported to `owner`.
    fn count(&self, owner: &Owner, attempt: AttemptId, holds: u32) -> Result<(), Broken> {
        let Some(holder) = &self.holder else { return Ok(()) };
        let place = holder.attempts.iter().position(|&held| held == attempt);
        let right = place.map_or(0, |place| place as u32 + 1);
        if holds == right {
            return Ok(());
        }
        broken(EXACTLY_ONCE, format!("{owner} {attempt:?} is hold {right}, was told {holds}"))
    }

    fn queued(&mut self, command: &Command) {
        let Action::Acquire { owner, attempt, wait: Some(wait), .. } = &command.action else {
            return;
        };
        if self.position(owner, *attempt).is_none() {
            let deadline = command.at.after(*wait);
            self.queue.push(Waiting { owner: owner.clone(), attempt: *attempt, deadline });
        }
    }

    fn answered(&mut self, command: &Command, reply: &Reply) -> Result<(), Broken> {
        match (&command.action, reply) {
            (Action::Acquire { owner, attempt, .. }, Reply::Acquired(grant)) => {
                if self.holder.is_none()
                    && let Some(first) = self.queue.first()
                {
                    let what = format!("{owner} was served before {}", first.owner);
                    return broken(FIRST_COME, what);
                }
                let until = command.at.after(grant.valid_for);
                self.granted(command.at, owner, *attempt, grant.token, until)?;
                self.count(owner, *attempt, grant.holds)
            }
            (
                Action::Release { owner, token, attempt, .. },
                Reply::Released { remaining_holds },
            ) => self.released(owner, *token, *attempt, *remaining_holds),
            (Action::Renew { owner, token, ttl, .. }, Reply::Renewed { .. }) => {
                match &mut self.holder {
                    Some(holder) if (&holder.owner, holder.token) == (owner, *token) => {
                        holder.until = holder.until.max(command.at.after(*ttl));
                        Ok(())
                    }
                    _ => {
                        broken(MUTUAL_EXCLUSION, format!("{owner} renewed {token}, holds nothing"))
                    }
                }
            }
            (Action::Cancel { owner, attempt, .. }, Reply::Cancelled) => {
                if let Some(holder) = self.holder.as_mut().filter(|it| it.owner == *owner) {
                    holder.attempts.retain(|held| held != attempt);
                }
                self.holder.take_if(|holder| holder.attempts.is_empty());
                self.ended.insert((owner.clone(), *attempt));
                Ok(())
            }
            (action, reply) => broken(LOCK_TABLE, format!("{action:?} is answered {reply:?}")),
        }
    }

    fn released(
        &mut self,
        owner: &Owner,
        token: FencingToken,
        attempt: Option<AttemptId>,
        left: u32,
    ) -> Result<(), Broken> {
        let holder = self.holder.as_mut();
        let Some(holder) = holder.filter(|it| it.token == token && it.owner == *owner) else {
            // The last hold was released and the lock passed to the next waiter, as `clear_holder` has recorded.
            if left == 0 && self.holder.as_ref().is_some_and(|holder| holder.token > token) {
                return Ok(());
            }
            return broken(MUTUAL_EXCLUSION, format!("{owner} released {token}, holds nothing"));
        };
        match attempt {
            None => holder.attempts.pop(),
            Some(attempt) => {
                let place = holder.attempts.iter().position(|&held| held == attempt);
                place.map(|place| holder.attempts.remove(place))
            }
        };
        let right = holder.attempts.len() as u32;
        self.holder.take_if(|holder| holder.attempts.is_empty());
        if left == right {
            return Ok(());
        }
        broken(EXACTLY_ONCE, format!("{owner} has {right} holds left, was told {left}"))
    }

    fn refused(&mut self, command: &Command, error: &Error) -> Result<(), Broken> {
        let holds = |owner: &Owner, token: FencingToken| {
            self.holder.as_ref().is_some_and(|it| it.owner == *owner && it.token == token)
        };
        let is_free = self.holder.is_none() && self.queue.is_empty();
        match &command.action {
            Action::Renew { owner, token, .. }
            | Action::Release { owner, token, attempt: None, .. }
                if holds(owner, *token) =>
            {
                broken(MUTUAL_EXCLUSION, format!("{owner} holds {token} and is told {error}"))
            }
            Action::Acquire { owner, .. } if is_free && matches!(error, Error::Held { .. }) => {
                broken(DEADLOCK_FREEDOM, format!("the lock is free, but {owner} gets {error}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the invariants that must hold at `now` after every command.
    fn check(&self, now: LogTime) -> Result<(), Broken> {
        if let Some(holder) = self.holder.as_ref().filter(|holder| holder.until <= now) {
            let (owner, until) = (&holder.owner, holder.until);
            let what = format!("{owner} holds until {until:?}, and it is {now:?}");
            return broken(DEADLOCK_FREEDOM, what);
        }
        if let Some(late) = self.queue.iter().find(|waiting| waiting.deadline <= now) {
            let what = format!("{} still waits at {now:?}", late.owner);
            return broken(FIRST_COME, what);
        }
        match self.queue.first() {
            Some(first) if self.holder.is_none() => {
                broken(DEADLOCK_FREEDOM, format!("{} waits for a free lock", first.owner))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns the configuration for all runs.
pub(super) fn config() -> Config {
    Config::default().with_textbook_elections().trusting_disks()
}

pub(super) const RUNS: &[Run] = &[
    Run::new("dlock", "table, 3 owners", |limits| search(&Table::new(3, 1, 8), limits))
        .about("the lock table: every order of 8 commands of 3 owners, 1 attempt each"),
    Run::new("dlock", "table, 2 owners", |limits| search(&Table::new(2, 2, 7), limits))
        .about("the lock table: every order of 7 commands of 2 owners, 2 attempts each"),
];
