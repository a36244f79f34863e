//! A mock cluster that lets a test inspect each request of a call and choose the reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use cluster::{NoAnswer, NodeId, Port, ReplyTo};
use raft::{
    Call, CallError, Error, Handle, LogIndex, Raft, Reply, Request, Response, Sequence, SessionId,
    Submission,
};

use crate::journal::Journal;
use crate::manual_cluster::n;

/// A timeout that no correct run reaches.
pub(crate) const LONG: Duration = Duration::from_secs(20);

pub(crate) const SHORT: Duration = Duration::from_millis(60);

pub(crate) fn not_leader(leader: Option<u32>) -> Error {
    Error::NotLeader { leader: leader.map(n) }
}

#[track_caller]
pub(crate) fn unknown<T: std::fmt::Debug>(result: Result<T, CallError>) {
    match result {
        Err(error @ CallError::Unknown { .. }) => assert!(!error.is_without_effect()),
        other => panic!("expected unknown, got {other:?}"),
    }
}

#[track_caller]
pub(crate) fn unavailable<T: std::fmt::Debug>(result: Result<T, CallError>) {
    match result {
        Err(error @ CallError::Unavailable { .. }) => assert!(error.is_without_effect()),
        other => panic!("expected unavailable, got {other:?}"),
    }
}

/// A request that was sent to a node and awaits its reply.
pub(crate) struct Asked {
    pub(crate) node: NodeId,
    pub(crate) request: Request<Journal>,
    reply: ReplyTo<Response<Journal>>,
}

impl Asked {
    pub(crate) fn answer(self, response: Response<Journal>) {
        self.reply.complete(Ok(response));
    }

    pub(crate) fn refuse(self, error: Error) {
        self.answer(Err(error));
    }

    pub(crate) fn written(self, output: usize) {
        self.answer(Ok(Reply::Written { index: LogIndex::new(9), output }));
    }

    /// Replies to a read with `value`, and asserts that `call` returns it.
    #[track_caller]
    pub(crate) fn serve_read(self, call: Call<Vec<u64>>, value: u64) {
        self.answer(Ok(Reply::Answer(vec![value])));
        assert_eq!(call.wait(), Ok(vec![value]));
    }

    pub(crate) fn fail(self, why: NoAnswer) {
        self.reply.complete(Err(why));
    }

    #[track_caller]
    pub(crate) fn submission(&self) -> (SessionId, Sequence, Sequence, u64) {
        match &self.request {
            Request::Submit(Submission { session, sequence, unanswered, command }) => {
                (*session, *sequence, *unanswered, *command)
            }
            other => panic!("expected a write in a session, got {other:?}"),
        }
    }
}

/// A handle to three mock nodes that the test controls.
pub(crate) struct MockCluster {
    pub(crate) handle: Handle<Journal>,
    requests: Requests,
}

pub(crate) struct Requests(Receiver<Asked>);

impl std::ops::Deref for MockCluster {
    type Target = Requests;

    fn deref(&self) -> &Requests {
        &self.requests
    }
}

struct MockPort {
    members: [NodeId; 3],
    asked: Sender<Asked>,
}

impl Port<Raft<Journal>> for MockPort {
    fn members(&self) -> &[NodeId] {
        &self.members
    }

    fn submit(&self, node: NodeId, request: Request<Journal>, reply: ReplyTo<Response<Journal>>) {
        // Requests are dropped once the test has dropped the receiver.
        let _ = self.asked.send(Asked { node, request, reply });
    }
}

impl MockCluster {
    pub(crate) fn new() -> Self {
        let (sender, asked) = channel();
        let members = [n(1), n(2), n(3)];
        let handle = Handle::over(Arc::new(MockPort { members, asked: sender }));
        Self { handle, requests: Requests(asked) }
    }

    pub(crate) fn without_handle(self) -> Requests {
        self.requests
    }

    /// Returns a mock cluster whose handle has an open session with id 7.
    #[track_caller]
    pub(crate) fn with_session() -> Self {
        let mock = Self::new();
        let call = mock.handle.write(0);
        mock.open(7);
        let first = mock.next();
        let session = SessionId::new(7);
        assert_eq!(first.submission(), (session, Sequence::new(1), Sequence::new(1), 0));
        first.written(0);
        assert_eq!(call.wait(), Ok(0));
        mock
    }
}

impl Requests {
    #[track_caller]
    pub(crate) fn next(&self) -> Asked {
        self.0.recv_timeout(LONG).expect("a request arrives")
    }

    /// Waits for the next request, and asserts that it was sent to `node`.
    #[track_caller]
    pub(crate) fn next_at(&self, node: NodeId) -> Asked {
        let asked = self.next();
        assert_eq!(asked.node, node);
        asked
    }

    #[track_caller]
    pub(crate) fn nothing_asked(&self) {
        if let Ok(asked) = self.0.try_recv() {
            panic!("{:?} reached {}", asked.request, asked.node);
        }
    }

    /// Expects a request to open a session, and replies with the id `session`.
    #[track_caller]
    pub(crate) fn open(&self, session: u64) {
        let asked = self.next();
        assert!(matches!(asked.request, Request::Open), "{:?}", asked.request);
        asked.answer(Ok(Reply::Opened(SessionId::new(session))));
    }
}

/// A cluster in which no node knows a leader. The nodes reply synchronously, because an attempt still in flight at the
/// deadline would make the outcome unknown.
#[derive(Default)]
pub(crate) struct Refusing {
    pub(crate) asked: AtomicUsize,
}

impl Port<Raft<Journal>> for Refusing {
    fn members(&self) -> &[NodeId] {
        const { &[NodeId::new(1), NodeId::new(2), NodeId::new(3)] }
    }

    fn submit(&self, _: NodeId, _: Request<Journal>, reply: ReplyTo<Response<Journal>>) {
        self.asked.fetch_add(1, Ordering::Relaxed);
        reply.complete(Ok(Err(not_leader(None))));
    }
}
