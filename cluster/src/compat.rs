//! Names from earlier releases. Each submodule is re-exported by the public module with the same name.

#![allow(deprecated, missing_docs, reason = "documented under their new names")]

pub(crate) mod call;

#[cfg(feature = "cli")]
pub(crate) mod cli {
    pub use crate::cli::{ClusterArgs as Whom, RecoverArgs as Left, Unhealthy as Unwell};
}

#[cfg(feature = "command")]
pub(crate) mod command {
    pub use crate::command::OutputError as Unheard;
}

#[cfg(not(cluster_no_simulator))]
pub(crate) mod explore {
    pub use crate::explore::OpeningStep as Play;
}

#[cfg(feature = "net")]
pub(crate) mod net {
    pub use crate::net::{DataDirError as PassportError, NetNode as Spoken};
}

#[cfg(feature = "process")]
pub(crate) mod process {
    pub use crate::net::process::{HealthServer as Lookout, NodeDown as Fallen};
}
