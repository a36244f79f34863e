//! The roles of clients.

use std::fmt;

/// A client's role. Each role includes the lower roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Access {
    /// May read data and the status of nodes.
    Read,
    /// May also change data and acquire locks.
    Write,
    /// May also change the members and the leader.
    Admin,
}

impl Access {
    /// All roles. The index of a role is its code on the wire.
    pub(crate) const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Admin];

    /// Returns the error message for a client that lacks this role.
    pub(crate) fn denial(self) -> String {
        format!("the client's certificate lacks the role `{self}`")
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        })
    }
}
