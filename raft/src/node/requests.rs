//! Accepts the requests of clients, and responds to them when they complete.

use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster::{Now, RequestId};

use crate::log::size::fitting;
use crate::node::Raft;
use crate::request::Completed;
use crate::{Error, ReadLevel, Reply, Request, StateMachine};

impl<S: StateMachine> Raft<S> {
    pub(super) fn on_request(&mut self, now: Now, id: RequestId, request: Request<S>) {
        // An accepted request is answered when it completes, unless its arm responds immediately.
        let accepted = match request {
            Request::Write(command) => self.propose(now, Some(id), command).map(drop),
            Request::Open => self.open_session(now, Some(id)).map(drop),
            Request::Submit(submission) => self.submit(now, Some(id), submission).map(drop),
            Request::Close(session) => self.close_session(now, Some(id), session).map(drop),
            Request::Read(query) => {
                self.read_index(now, id).map(|()| self.reads.queries.push_back((id, query)))
            }
            Request::ReadLocal(query) | Request::ReadAt(ReadLevel::Local, query) => {
                let answer =
                    self.serves_queries().and_then(|()| self.query(&query).map(Reply::Answer));
                return self.out.respond_now(id, answer);
            }
            Request::ReadAt(level, query) => {
                self.read(now, id, level).map(|()| self.reads.queries.push_back((id, query)))
            }
            Request::Transfer { to } => self.transfer(now, Some(id), to),
            Request::Change(change) => self.change(now, Some(id), &change),
            Request::Committed { from, max } => {
                let entries = self.serves_queries().map(|()| {
                    let all = self.committed(from, max.min(self.config.entries_max));
                    let (fits, ..) = fitting::<S>(&all, self.config.append_bytes_max);
                    self.committed(from, fits)
                });
                return self.out.respond_now(id, entries.map(Reply::Committed));
            }
            Request::Status => {
                return self.out.respond_now(id, Ok(Reply::Status(Box::new(self.status()))));
            }
        };
        if let Err(error) = accepted {
            self.out.respond_now(id, Err(error));
        }
    }

    /// Responds to the completed requests. The responses need not wait for this node's own disk, because committed
    /// entries are already durable on a majority.
    pub(super) fn answer(&mut self) {
        let mut completed = mem::take(&mut self.completed);
        for completed in completed.drain(..) {
            match completed {
                Completed::Applied { request: None, .. }
                | Completed::Repeated { request: None, .. }
                | Completed::Opened { request: None, .. }
                | Completed::Closed { request: None }
                | Completed::Changed { request: None, .. }
                | Completed::Restored { .. } => {}
                Completed::Applied { index, request: Some(request), output }
                | Completed::Repeated { index, request: Some(request), output } => {
                    self.out.respond_now(request, Ok(Reply::Written { index, output }));
                }
                Completed::Opened { session, request: Some(request) } => {
                    self.out.respond_now(request, Ok(Reply::Opened(session)));
                }
                Completed::Closed { request: Some(request) } => {
                    self.out.respond_now(request, Ok(Reply::Closed));
                }
                Completed::Readable { request } => {
                    if let Some(query) = self.take_query(request) {
                        self.out.respond_now(request, self.query(&query).map(Reply::Answer));
                    }
                }
                Completed::Transferred { request, to } => {
                    self.out.respond_now(request, Ok(Reply::Transferred { to }));
                }
                Completed::Changed { index, request: Some(request), configuration } => {
                    self.out.respond_now(request, Ok(Reply::Changed { index, configuration }));
                }
                Completed::Failed { request, error } => {
                    self.take_query(request);
                    self.out.respond_now(request, Err(error));
                }
            }
        }
        // Reuse the allocation for the next batch.
        self.completed = completed;
    }

    /// Runs `query` on the state machine. A query changes no state, so the node can continue after a panic.
    pub(crate) fn query(&self, query: &S::Query) -> Result<S::Answer, Error> {
        let answer = catch_unwind(AssertUnwindSafe(|| self.replica.machine.query(query)));
        answer.map_err(|_| Error::QueryPanicked)
    }

    /// Removes and returns the query of `request`. The linear search is fast, because reads of the same level almost
    /// always complete in arrival order.
    fn take_query(&mut self, request: RequestId) -> Option<S::Query> {
        let place = self.reads.queries.iter().position(|(id, _)| *id == request)?;
        self.reads.queries.remove(place).map(|(_, query)| query)
    }
}
