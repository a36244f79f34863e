//! Handles an operator's requests to show, preview, change or keep the layout.

use std::collections::BTreeMap;

use cluster::{Members, NodeId, RequestId, encoding};

use crate::env::{Common, Env};
use crate::error::Error;
use crate::keyspace::cell::Change;
use crate::layout::change::LayoutManager;
use crate::layout::topology::is_unlocated;
use crate::layout::{Layout, LayoutStatus, NEEDS_ALL, TRY_AGAIN, list};
use crate::request::Reply;
use crate::version::{Key, Value};

/// The action that a layout request results in.
enum Plan {
    /// The store already has the requested layout.
    Keep,
    /// A change to this layout begins.
    Begin(Layout),
    /// The change in progress is aborted.
    Abort,
}

/// The proposal that a layout request needs.
pub(crate) enum Motion {
    /// The change that writes the next layout to this cell.
    Begin(Key, Change),
    /// The outcome that aborts the change in progress.
    Abort,
}

impl LayoutManager {
    /// Responds to a layout request, or returns the proposal that must be decided first.
    pub(crate) fn on_layout_request(
        &mut self,
        env: &mut Env,
        request: RequestId,
        (nodes, weights): (Option<Vec<NodeId>>, &BTreeMap<NodeId, u32>),
        is_preview: bool,
    ) -> Option<Motion> {
        let status = match nodes.map(|nodes| self.plan(env, nodes, weights)) {
            None => self.layout_status(env),
            Some(Err(reason)) => self.refusal(env, reason),
            Some(Ok(Plan::Begin(next))) if is_preview => self.status_with(env, Some(&next)),
            Some(Ok(Plan::Keep | Plan::Abort)) if is_preview => {
                self.status_with(env, Some(&env.layouts.current))
            }
            Some(Ok(Plan::Keep)) => self.layout_status(env),
            Some(Ok(Plan::Begin(next))) => {
                return Some(Motion::Begin(Key::of_layout(next.number), next.write_once()));
            }
            Some(Ok(Plan::Abort)) => {
                self.waiting.push((request, env.layouts.current.renumbered()));
                return Some(Motion::Abort);
            }
        };
        self.respond_status(env, request, &status);
        None
    }

    /// Determines the action that makes `nodes` hold the data.
    ///
    /// # Errors
    /// Returns the reason if the request must be refused.
    fn plan(
        &self,
        env: &mut Common,
        nodes: Vec<NodeId>,
        weights: &BTreeMap<NodeId, u32>,
    ) -> Result<Plan, String> {
        let nodes = Members::new(nodes).map_err(|invalid| invalid.to_string())?;
        let current = &env.layouts.current;
        if let Some(next) = &env.layouts.next {
            let names_current = nodes.as_slice() == current.nodes()
                && weights.iter().all(|(&node, &weight)| current.weight(node) == weight);
            // A change that only moves nodes between zones has the nodes and the weights of the current layout.
            let names_next = next.nodes() == current.nodes()
                && current.next(&nodes, weights, &env.config).is_ok_and(|it| it.is_like(next));
            if names_current && !names_next {
                return Ok(Plan::Abort);
            }
            let first = match names_current {
                true => "restart the nodes with their previous zones, and then ",
                false => "",
            };
            return Err(format!(
                "a change is in progress and is waiting for {:?}: to abort it, {first}ask for the current layout ({})",
                self.unfilled(env, next),
                list(&current.nodes()),
            ));
        }
        if let Some(stranger) = nodes.iter().find(|&node| !env.members.contains(node)) {
            return Err(format!(
                "{stranger} is not in the node list of {}: check the id, or add the node first",
                env.id
            ));
        }
        if let Some(node) = nodes.iter().find(|&it| is_unlocated(env.config.datacentres(), it)) {
            return Err(format!(
                "{node} has not reported its datacentre to {} yet{TRY_AGAIN}",
                env.id
            ));
        }
        let next = current.next(&nodes, weights, &env.config)?;
        next.ring().map_err(|invalid| match invalid.field {
            "replication" => {
                format!("list at least as many nodes as a key has replicas: {invalid}")
            }
            _ => invalid.to_string(),
        })?;
        if next.is_like(current) {
            return Ok(Plan::Keep);
        }
        // The node would fetch nothing, although it counts towards the quorum of another datacentre.
        if let Some(node) = current.moved_in(&next).filter(|_| env.config.relies_on_datacentres()) {
            return Err(format!(
                "{node} would move to another datacentre, where local quorums could miss writes: correct its datacentre, or \
                 remove it in one change and add it in the next"
            ));
        }
        if self.is_tidying() {
            return Err(format!(
                "{} is still dropping keys from the last change{TRY_AGAIN}",
                env.id
            ));
        }
        env.check_unlisted(None)?;
        if let Some(silent) = nodes.iter().find(|&node| !env.counts_on(node)) {
            let expected = "is not up, or is still rebuilding a lost disk";
            return Err(format!("{silent} {expected}{NEEDS_ALL}"));
        }
        if let Some(late) = nodes.iter().find(|&node| !self.has_reached_stage(env, node)) {
            return Err(format!("{late} has not completed the last change{TRY_AGAIN}"));
        }
        Ok(Plan::Begin(next))
    }

    /// Receives the result of a read or a write of a cell that holds a layout.
    pub(crate) fn on_decided(
        &mut self,
        env: &mut Env,
        key: &Key,
        change: &Change,
        request: Option<RequestId>,
        answer: Result<Reply, Error>,
    ) {
        let decode = |value: &Option<Value>| -> Option<Layout> {
            encoding::read(value.as_ref()?.as_bytes()).ok()
        };
        let proposed = match change {
            Change::Write { value, .. } => decode(value),
            Change::Read => None,
        };
        let chosen = match &answer {
            Ok(Reply::Written { .. }) => proposed.clone(),
            Ok(Reply::Value { value, .. }) => decode(value),
            Ok(Reply::Status(_)) | Err(_) => None,
        };
        if key.is_of_outcome() {
            // After a timeout, the next probe proposes again.
            self.outcome = chosen.or(self.outcome.take());
            return;
        }
        self.decided = chosen.clone();
        let Some(request) = request else { return };
        match (answer, chosen) {
            (Err(error), _) => env.out.respond_now(request, Err(error)),
            // A client that retries finds its own layout in the cell.
            (Ok(_), Some(chosen)) if Some(&chosen) == proposed.as_ref() => {
                self.waiting.push((request, chosen));
                self.answer_waiting(env);
            }
            (Ok(_), _) => {
                let status = self.refusal(env, "another change was started concurrently".into());
                self.respond_status(env, request, &status);
            }
        }
    }

    /// Answers the requests whose change has ended.
    pub(crate) fn answer_waiting(&mut self, env: &mut Env) {
        let number = env.layouts.current.number;
        let ended = self.waiting.extract_if(.., |(_, layout)| layout.number <= number);
        for (request, layout) in ended.collect::<Vec<_>>() {
            let status = match layout.is_like(&env.layouts.current) {
                true => self.layout_status(env),
                false => self.refusal(
                    env,
                    format!(
                        "the change ended with the data on {}",
                        list(&env.layouts.current.nodes())
                    ),
                ),
            };
            self.respond_status(env, request, &status);
        }
    }

    fn layout_status(&self, env: &Common) -> LayoutStatus {
        let next = env.layouts.next.as_ref();
        let waits_for = next.map(|next| self.unfilled(env, next)).unwrap_or_default();
        LayoutStatus { is_changing: next.is_some(), waits_for, ..self.status_with(env, next) }
    }

    fn refusal(&self, env: &Common, reason: String) -> LayoutStatus {
        LayoutStatus { refused: Some(reason), ..self.layout_status(env) }
    }

    fn status_with(&self, env: &Common, next: Option<&Layout>) -> LayoutStatus {
        LayoutStatus::new(&env.layouts.current, next).expect("both layouts have valid rings")
    }

    fn respond_status(&self, env: &mut Env, request: RequestId, status: &LayoutStatus) {
        env.out.respond(request, Ok(Reply::encoded(status, env.config.guarantee())));
    }
}
