//! Handles an operator's requests to show, preview, change or keep the layout.

use std::collections::BTreeMap;

use cluster::{Members, NodeId, Now, RequestId, encoding};

use super::{Layout, LayoutStatus, list};
use crate::error::Error;
use crate::keyspace::cell::{Change, Proposal};
use crate::node::{Out, Replica};
use crate::request::Reply;
use crate::version::{Key, Value, Version};

/// What a request for a layout leads to.
enum Plan {
    /// The store has that layout already.
    Keep,
    /// A change to this layout begins.
    Begin(Layout),
    /// The change in progress is aborted.
    Abort,
}

impl Replica {
    pub(crate) fn on_layout_request(
        &mut self,
        now: Now,
        request: RequestId,
        (nodes, weights): (Option<Vec<NodeId>>, &BTreeMap<NodeId, u32>),
        is_preview: bool,
        out: &mut Out,
    ) {
        let status = match nodes.map(|nodes| self.plan(nodes, weights)) {
            None => self.layout_status(),
            Some(Err(reason)) => self.refusal(reason),
            Some(Ok(Plan::Begin(next))) if is_preview => self.status_with(Some(&next)),
            Some(Ok(Plan::Keep | Plan::Abort)) if is_preview => {
                self.status_with(Some(&self.layouts.current))
            }
            Some(Ok(Plan::Keep)) => self.layout_status(),
            Some(Ok(Plan::Begin(next))) => {
                let key = Key::of_layout(next.number);
                return self.begin_change(now, request, key, next.write_once(), None, out);
            }
            Some(Ok(Plan::Abort)) => {
                self.relayout.waiting.push((request, self.layouts.current.renumbered()));
                return self.settle(now, out);
            }
        };
        self.respond_status(request, &status, out);
    }

    /// Decides how `nodes` come to hold the data.
    ///
    /// # Errors
    /// Says why they cannot.
    fn plan(&self, nodes: Vec<NodeId>, weights: &BTreeMap<NodeId, u32>) -> Result<Plan, String> {
        let nodes = Members::new(nodes).map_err(|invalid| invalid.to_string())?;
        let current = &self.layouts.current;
        if let Some(next) = &self.layouts.next {
            let names_current = nodes.as_slice() == current.nodes()
                && weights.iter().all(|(&node, &weight)| current.weight(node) == weight);
            // A change that only moves nodes between zones has the nodes and the weights of the current layout.
            let names_next = next.nodes() == current.nodes()
                && current.next(&nodes, weights, &self.config).is_ok_and(|it| it.is_like(next));
            if names_current && !names_next {
                return Ok(Plan::Abort);
            }
            return Err(format!(
                "the last change is under way, and waits for {:?}: to abort it, ask for the current layout ({})",
                self.unfilled(next),
                list(&current.nodes()),
            ));
        }
        if let Some(stranger) = nodes.iter().find(|&node| !self.members.contains(node)) {
            return Err(format!("{stranger} is none of the nodes that {} was told of", self.id));
        }
        let next = current.next(&nodes, weights, &self.config)?;
        next.ring().map_err(|invalid| invalid.to_string())?;
        if next.is_like(current) {
            return Ok(Plan::Keep);
        }
        if self.relayout.is_tidying() {
            let drops = "still drops what it had before the last change: try again in a moment";
            return Err(format!("{} {drops}", self.id));
        }
        self.check_unlisted(None)?;
        if let Some(silent) = nodes.iter().find(|&node| !self.counts_on(node)) {
            let expected = "is not up, or still fetches what its disk has lost";
            return Err(format!(
                "{silent} {expected}: a change is complete when all have their data"
            ));
        }
        Ok(Plan::Begin(next))
    }

    /// Receives the result of a read or a write of a cell that holds a layout.
    pub(crate) fn on_decided(
        &mut self,
        proposal: &mut Proposal,
        answer: Result<Reply, Error>,
        out: &mut Out,
    ) {
        let decode = |value: &Option<Value>| -> Option<Layout> {
            encoding::read(value.as_ref()?.as_bytes()).ok()
        };
        let request = proposal.request.take();
        let proposed = match &proposal.change {
            Change::Write { value, .. } => decode(value),
            Change::Read => None,
        };
        let chosen = match &answer {
            Ok(Reply::Written { .. }) => proposed.clone(),
            Ok(Reply::Value { value, .. }) => decode(value),
            Ok(Reply::Status(_)) | Err(_) => None,
        };
        if proposal.key().is_of_outcome() {
            // After a timeout, the next probe proposes again.
            self.relayout.outcome = chosen.or(self.relayout.outcome.take());
            return;
        }
        self.relayout.decided = chosen.clone();
        let Some(request) = request else { return };
        match (answer, chosen) {
            (Err(error), _) => out.respond_now(request, Err(error)),
            // A client that retries finds its own layout in the cell.
            (Ok(_), Some(chosen)) if Some(&chosen) == proposed.as_ref() => {
                self.relayout.waiting.push((request, chosen));
                self.answer_waiting(out);
            }
            (Ok(_), _) => {
                let status = self.refusal("another change was begun at the same time".into());
                self.respond_status(request, &status, out);
            }
        }
    }

    /// Answers the requests whose change has ended.
    pub(super) fn answer_waiting(&mut self, out: &mut Out) {
        let number = self.layouts.current.number;
        let ended = self.relayout.waiting.extract_if(.., |(_, layout)| layout.number <= number);
        for (request, layout) in ended.collect::<Vec<_>>() {
            let status = match layout.is_like(&self.layouts.current) {
                true => self.layout_status(),
                false => self.refusal(format!(
                    "the change ended with the data on {}",
                    list(&self.layouts.current.nodes())
                )),
            };
            self.respond_status(request, &status, out);
        }
    }

    pub(crate) fn layout_status(&self) -> LayoutStatus {
        let next = self.layouts.next.as_ref();
        let waits_for = next.map(|next| self.unfilled(next)).unwrap_or_default();
        LayoutStatus { is_changing: next.is_some(), waits_for, ..self.status_with(next) }
    }

    fn refusal(&self, reason: String) -> LayoutStatus {
        LayoutStatus { refused: Some(reason), ..self.layout_status() }
    }

    fn status_with(&self, next: Option<&Layout>) -> LayoutStatus {
        LayoutStatus::new(&self.layouts.current, next).expect("both have rings")
    }

    fn respond_status(&self, request: RequestId, status: &LayoutStatus, out: &mut Out) {
        let (value, version) = (Some(Value::encoded(status)), Version::ZERO);
        let guarantee = self.config.guarantee();
        out.respond(request, Ok(Reply::Value { value, version, guarantee }));
    }
}
