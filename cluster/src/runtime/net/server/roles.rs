//! Assigns roles to clients by the names in their certificates.

use crate::net::id::ClusterId;
use crate::net::transport::connection::Connection;
use crate::{Access, NodeId};

/// The granted roles, by DNS name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roles(pub(crate) Vec<(String, Access)>);

impl Roles {
    #[cfg(feature = "tls")]
    pub(crate) fn validate(&self, has_tls: bool) -> Result<(), crate::InvalidConfig> {
        self.0.iter().try_for_each(|(name, role)| {
            let expected = match rustls::pki_types::ServerName::try_from(name.as_str()) {
                Ok(_) if has_tls => return Ok(()),
                Ok(_) => "TLS as well, because certificates identify the clients",
                Err(_) => "a DNS name from a certificate, such as billing or app.example.com",
            };
            Err(crate::InvalidConfig::new("role", format_args!("{role} for {name:?}"), expected))
        })
    }

    /// Returns the highest role of the client on `connection`. The certificates of `nodes` have all roles, and so has
    /// every client if no role is granted.
    pub(crate) fn of(
        &self,
        connection: &Connection,
        cluster: &ClusterId,
        mut nodes: impl Iterator<Item = NodeId>,
    ) -> Option<Access> {
        let has_name = |name: &str| connection.is_for(name).is_ok();
        if self.0.is_empty() || nodes.any(|id| has_name(&cluster.host_of(id))) {
            return Some(Access::Admin);
        }
        self.0.iter().filter(|(name, _)| has_name(name)).map(|(_, role)| *role).max()
    }
}
