//! The suite's interface to the node types of `bully`.

use ::bully::{Bully, Request, Response};
use cluster::Node;

use crate::native::NativeClient;
use crate::settings::Draws;

/// A node that serves the requests of a [`Bully`].
pub(crate) trait Electing: Node<Request: From<Request>, Config: Sync> + Send {
    fn core(&self) -> &Bully;
    fn request(request: &Self::Request) -> Option<&Request>;
    fn response(response: Self::Response) -> Option<Response>;
    fn vary(draws: Draws<Self::Config>) -> Draws<Self::Config>;
    fn companion() -> Option<Box<dyn NativeClient<Self>>>;
}
