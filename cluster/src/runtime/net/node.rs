//! The trait for nodes that can run over the network.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Node;

/// A node that can run over the network. Implemented for every [`Node`] with serializable messages, requests and
/// responses.
pub trait NetNode:
    Node<
        Message: Serialize + DeserializeOwned,
        Request: Serialize + DeserializeOwned,
        Response: Serialize + DeserializeOwned,
    >
{
}

impl<N> NetNode for N where
    N: Node<
            Message: Serialize + DeserializeOwned,
            Request: Serialize + DeserializeOwned,
            Response: Serialize + DeserializeOwned,
        >
{
}
