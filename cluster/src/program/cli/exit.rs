//! The exit codes of the programs. See `docs/exit-codes.md`.

use std::error::Error;

use super::Failure;
use crate::runtime::call::{CallError, ConnectionErrors};
use crate::runtime::net::process::NodeDown;
use crate::runtime::net::{RosterError, StartError};
use crate::runtime::threads::Refusal;
use crate::{InvalidConfig, TooLong};

/// The exit code of a failed command.
///
/// Codes from 64 upwards follow `sysexits.h` where it defines a suitable code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[repr(u8)]
pub enum Exit {
    /// A negative result, or a failure without a more specific code.
    No = 1,
    /// An argument or a setting is invalid.
    Usage = 2,
    /// The cluster is unavailable. The request had no effect.
    Unavailable = 69,
    /// No response arrived. The request may have taken effect, or may still take effect.
    Unknown = 74,
    /// The nodes refuse this client because of a wrong cluster name, certificate or role. The request had no effect.
    Refused = 77,
}

/// The help text that lists the exit codes common to all programs.
pub const EXIT_CODES: &str = "\
Exit codes:
    0  success, or a positive result
    1  a negative result, or a failure not listed here
    2  an argument or a setting is invalid
   69  the cluster is unavailable; nothing was done
   74  no response; the request may have taken effect
   77  the nodes refuse this client (wrong cluster name, certificate or role); nothing was done";

impl Exit {
    /// Returns the exit code for a call that no node accepted, based on the connection errors.
    pub fn of_obstacles(obstacles: &ConnectionErrors) -> Self {
        match obstacles.are_refusals() {
            _ if obstacles.request().is_some() => Self::Usage,
            true => Self::Refused,
            false => Self::Unavailable,
        }
    }

    /// Returns the exit code for a failed call.
    pub fn of_call(error: &CallError) -> Self {
        match error {
            CallError::Unavailable { obstacles, .. } => Self::of_obstacles(obstacles),
            CallError::Unknown { .. } => Self::Unknown,
            CallError::TooLong(TooLong::Request { .. }) => Self::Usage,
            CallError::TooLong(TooLong::Answer { .. }) => Self::No,
        }
    }

    /// Returns the exit code for the first error from this crate in the source chain of `error`. A program should
    /// handle its own protocol's errors before calling this.
    pub fn of(error: &(dyn Error + 'static)) -> Self {
        let exit = |error: &(dyn Error + 'static)| {
            if let Some(error) = error.downcast_ref() {
                return Some(Self::of_call(error));
            }
            if let Some(error) = error.downcast_ref::<std::io::Error>() {
                return error.get_ref()?.downcast_ref().map(|error| match error {
                    RosterError::Rejected(_) => Self::No,
                    RosterError::Refused(_) => Self::Refused,
                    RosterError::Unavailable(_) => Self::Unavailable,
                    RosterError::Unknown(_) => Self::Unknown,
                });
            }
            match (error.downcast_ref(), error.downcast_ref()) {
                (Some(Failure::Invalid(_) | Failure::Tls(_)), _)
                | (Some(Failure::Start(StartError::Invalid(_))), _) => Some(Self::Usage),
                (
                    Some(Failure::Fallen(NodeDown::Down { refusal: Refusal::Records(it), .. })),
                    _,
                ) if it.is_unfit() => Some(Self::Usage),
                (_, Some(Unhealthy::Refused)) => Some(Self::Refused),
                (_, Some(Unhealthy::Silent)) => Some(Self::Unavailable),
                _ => error.is::<InvalidConfig>().then_some(Self::Usage),
            }
        };
        let mut chain = std::iter::successors(Some(error), |&error| error.source());
        chain.find_map(exit).unwrap_or(Self::No)
    }
}

/// The reason why `status` considers a cluster unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unhealthy {
    /// Some nodes respond, but none is the leader.
    #[error("no node leads")]
    Leaderless,
    /// No node responds.
    #[error("no node answers")]
    Silent,
    /// All nodes refuse this client.
    #[error("all nodes refuse this client")]
    Refused,
}

impl Unhealthy {
    /// Checks the health of a cluster. `nodes` has an entry for every node: whether the node is the leader, or the exit
    /// code if the node did not respond. In a leaderless protocol, every responding node counts as a leader.
    ///
    /// # Errors
    /// Returns an error if no node is the leader.
    pub fn check(nodes: &[Result<bool, Exit>]) -> Result<(), Self> {
        if nodes.contains(&Ok(true)) {
            return Ok(());
        }
        if nodes.contains(&Ok(false)) {
            return Err(Self::Leaderless);
        }
        let all_refuse = !nodes.is_empty() && nodes.iter().all(|node| *node == Err(Exit::Refused));
        Err(if all_refuse { Self::Refused } else { Self::Silent })
    }

    /// Prints the remedies for a replicated log whose nodes respond, but have no leader.
    #[doc(hidden)]
    pub fn suggest_recovery(self) {
        if self == Self::Leaderless {
            crate::cli::complain!(
                "a leader needs a majority of the voters with their disks: start them or, if they are lost for good, \
                 see \"A lost majority\" in the manual"
            );
        }
    }
}

impl From<Exit> for u8 {
    fn from(exit: Exit) -> Self {
        exit as Self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exit_code_in_the_help_is_documented() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/exit-codes.md");
        let page = std::fs::read_to_string(page).expect("the page exists");
        let codes = EXIT_CODES.lines().skip(1).map(|line| line.split_whitespace().next());
        for code in codes.map(|code| code.expect("a code")) {
            assert!(page.contains(&format!("| {code} |")), "{code}");
        }
    }

    #[test]
    fn unhealthy_cluster_is_classified_by_its_most_responsive_node() {
        let exit =
            |other| Unhealthy::check(&[Err(Exit::Refused), other]).map_err(|it| Exit::of(&it));
        assert_eq!(exit(Ok(true)), Ok(()));
        assert_eq!(exit(Ok(false)), Err(Exit::No));
        assert_eq!(exit(Err(Exit::Unknown)), Err(Exit::Unavailable));
        assert_eq!(exit(Err(Exit::Refused)), Err(Exit::Refused));
    }
}
