//! The progress of fetching pages from one peer, in a rebuild or a layout change.

use crate::env::Common;
use crate::version::{Key, OpId};

/// The maximum resend timeout, in probe intervals. Resends back off because a large page may still be in transit.
const PATIENCE_MAX: u32 = 16;

/// The progress of fetching from one peer.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Source {
    pub(super) next: Next,
    /// The number of probe intervals until the request is resent.
    pub(super) due_in: u32,
    /// The resend timeout for the next request, in probe intervals.
    pub(super) patience: u32,
    /// Whether the peer has refused this node as a stranger, and has not replied since.
    pub(super) has_refused: bool,
    /// Whether the peer has reported that it lacks data too, so that this node [must wait](super::Rebuilder::must_wait_for).
    pub(super) is_awaited: bool,
}

/// The next request to send to a peer.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub(super) enum Next {
    /// The peer must acknowledge `Emptied`.
    Note,
    /// The page after the key `after`, or the first page for `None`. `asked` is the id of the request once it has been
    /// sent.
    Page { after: Option<Key>, asked: Option<OpId> },
    /// No request, because the peer has sent all its entries.
    Done,
    /// No request, because the peer is also empty or rebuilding. The other peers have all the data that it could send.
    Lacks,
}

impl Source {
    /// Creates a source that starts at the first page.
    pub(crate) fn new() -> Self {
        Self {
            next: Next::Page { after: None, asked: None },
            due_in: 0,
            patience: 1,
            has_refused: false,
            is_awaited: false,
        }
    }

    /// Creates a source that must acknowledge `Emptied` first.
    pub(super) fn unnoted() -> Self {
        Self { next: Next::Note, ..Self::new() }
    }

    /// Returns `true` if the peer must acknowledge `Emptied`. A blocked rebuild keeps asking the peers that lack data,
    /// because an operator may put their tables back.
    pub(super) fn must_note(&self, is_blocked: bool) -> bool {
        self.next == Next::Note || is_blocked && self.next == Next::Lacks
    }

    /// Advances the resend timer by one probe interval.
    pub(crate) fn time_passes(&mut self) {
        self.due_in = self.due_in.saturating_sub(1);
    }

    /// Returns `true` if the peer has sent all its entries.
    pub(crate) fn is_done(&self) -> bool {
        self.next == Next::Done
    }

    /// Returns `true` if the peer has acknowledged `Emptied`.
    pub(crate) fn is_noted(&self) -> bool {
        self.next != Next::Note
    }

    /// Returns `true` if the pages so far have covered `key`.
    pub(crate) fn has_sent(&self, key: &Key) -> bool {
        self.is_done() || matches!(&self.next, Next::Page { after: Some(last), .. } if key <= last)
    }

    /// Returns the outstanding page request.
    pub(crate) fn outstanding(&self) -> Option<OpId> {
        if let Next::Page { asked, .. } = self.next { asked } else { None }
    }

    /// Returns the operation id of the next page request and the key after which the page starts. Returns `None` if no
    /// page is needed, or if the outstanding request has not timed out.
    pub(crate) fn next_page(&mut self, env: &mut Common) -> Option<(OpId, Option<Key>)> {
        let Next::Page { after, asked } = &mut self.next else { return None };
        if self.due_in > 0 {
            return None;
        }
        self.due_in = self.patience;
        self.patience = (2 * self.patience).min(PATIENCE_MAX);
        // A peer serves only the incarnation that has last reported its layouts.
        asked.take_if(|op| op.incarnation != env.incarnation);
        Some((*asked.get_or_insert_with(|| env.new_op()), after.clone()))
    }

    /// Records a page that ends at the key `upto`, or the last page for `None`.
    pub(crate) fn advance(&mut self, upto: Option<Key>) {
        self.answered(upto.map_or(Next::Done, |key| Next::Page { after: Some(key), asked: None }));
    }

    /// Records a reply and resets the backoff, so that the request `next` is due immediately.
    pub(super) fn answered(&mut self, next: Next) {
        *self = Self { next, ..Self::new() };
    }
}
