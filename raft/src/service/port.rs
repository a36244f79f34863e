//! Lets a `Handle` send its requests to services.

use std::sync::Arc;

use cluster::{NoAnswer, Port, adapt_port};

use super::Service;
use crate::{Raft, StateMachine};

impl<S: StateMachine> Service<S> {
    /// Wraps a transport to services, for code that expects a transport to [`Raft`] nodes.
    pub fn core_port(port: Arc<dyn Port<Self>>) -> Arc<dyn Port<Raft<S>>> {
        adapt_port::<Self, Raft<S>>(port, Into::into, |response| {
            response.into_released().map_err(|_| NoAnswer::Lost)
        })
    }
}
