//! The nodes that a `Reconfigurable` node can wrap.

#![allow(unreachable_pub, reason = "the items appear in public bounds, and are sealed")]

use std::fmt::Debug;
use std::hash::Hash;

use cluster::{Extended, Node};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::elector::Elector;
use crate::elector::protocol::{CandidateReply, CandidateRequest};
use crate::message::{Event, Message, Record, Request, Response};
use crate::node::Bully;

/// A [`Bully`] or an [`Elector`].
pub trait Inner: Node<Config = Config, Message = Message, Record = Record, Event = Event> {
    /// The requests that the node serves in addition to [`Request`].
    type OwnRequest: Clone + Debug + Hash + Send + 'static;
    /// The replies to those requests.
    type OwnReply: Clone + Debug + Send + 'static;

    fn core(&self) -> &Bully;
    fn core_mut(&mut self) -> &mut Bully;
    fn request(request: Request) -> Self::Request;
    fn own_request(request: Self::OwnRequest) -> Self::Request;
    fn split(response: Self::Response) -> Result<Response, Self::OwnReply>;
}

/// A type without values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum Never {}

impl Inner for Bully {
    type OwnRequest = Never;
    type OwnReply = Never;

    fn core(&self) -> &Bully {
        self
    }

    fn core_mut(&mut self) -> &mut Bully {
        self
    }

    fn request(request: Request) -> Request {
        request
    }

    fn own_request(request: Never) -> Request {
        match request {}
    }

    fn split(response: Response) -> Result<Response, Never> {
        Ok(response)
    }
}

impl Inner for Elector {
    type OwnRequest = CandidateRequest;
    type OwnReply = CandidateReply;

    fn core(&self) -> &Bully {
        &self.node
    }

    fn core_mut(&mut self) -> &mut Bully {
        &mut self.node
    }

    fn request(request: Request) -> Self::Request {
        request.into()
    }

    fn own_request(request: CandidateRequest) -> Self::Request {
        Extended::Extension(request)
    }

    fn split(response: Self::Response) -> Result<Response, CandidateReply> {
        response.into_released()
    }
}
