//! The notation for nodes in case files.

use std::fmt;

use cluster::NodeId;
use serde::{Deserialize, Deserializer, Serialize, de};

/// A node such as `2` or `"n2"`, or a word that selects nodes, such as `"leader"`.
#[derive(Clone, Serialize)]
#[serde(untagged)]
pub(super) enum Node {
    Number(u32),
    Name(String),
}

impl Node {
    /// Returns the id of the node in a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// Returns a description of the problem if the value is not one node of the cluster.
    pub(super) fn id(&self, nodes: usize) -> Result<NodeId, String> {
        match self {
            &Self::Number(number) if (1..=nodes).contains(&(number as usize)) => {
                Ok(NodeId::new(number))
            }
            Self::Number(number) => {
                Err(format!("there is no node {number}, expected 1 to {nodes}"))
            }
            Self::Name(name) => Err(format!("found {name:?}, expected a node such as 2 or \"n2\"")),
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl de::Visitor<'_> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("one node, such as 2 or \"n2\"")
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Node, E> {
        let unexpected = de::Unexpected::Signed(number);
        u32::try_from(number).map(Node::Number).map_err(|_| E::invalid_value(unexpected, &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Node, E> {
        let digits = text.trim_prefix(['n', 'N']);
        Ok(digits.parse().map_or_else(|_| Node::Name(text.to_owned()), Node::Number))
    }
}
