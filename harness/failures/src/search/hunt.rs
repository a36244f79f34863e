//! Uses the model checker to detect the planted bugs that no scenario is known to catch.

use ::raft::{Config, Mutant, ReadLevel};
use cluster::explore::{Limits, Report, Verdict};

use super::raft::{Cell, membership};
use super::{locks, quorum, raft, service};

type Search = fn(Config<Cell>, &Limits) -> Report;

/// The planted bugs of `raft`, each with the name and function of the search that detects it.
const RAFT: [(Mutant, &str, Search); 9] = [
    (Mutant::CommitsOldTerms, "figure 8", raft::figure8),
    (Mutant::AcknowledgesOwnLast, "overtaken, 5 in flight", |config, limits| {
        raft::overtaken(config, 5, limits)
    }),
    (Mutant::CandidateIgnoresLeader, "rivals", raft::rivals),
    (Mutant::TransferRespectsLoyalty, "handed over", raft::handed_over),
    (Mutant::FollowerReadsUnconfirmed, "reads, follower", follower_reads),
    (Mutant::FollowerReadsUnapplied, "reads, follower", follower_reads),
    (Mutant::ForgetsBeforeDurable, "compaction", raft::compaction),
    (Mutant::CountsOutgoingOnly, "joint consensus", membership::joint),
    (Mutant::LeavesJointEarly, "joint consensus", membership::joint),
];

fn follower_reads(config: Config<Cell>, limits: &Limits) -> Report {
    raft::levels(config, ReadLevel::Follower, limits)
}

/// Searches for the planted bug `name` in the pattern `place`, and returns the name of the search and the violated
/// guarantee. Returns `None` if the bug has no search or is not detected.
pub(crate) fn hunt(place: &str, name: &str) -> Option<(&'static str, &'static str)> {
    use ::quorum::Mutant::{DeletionForgets, DuplicateAcks};
    let limits = &Limits::default();
    let (run, report) = match (place, name) {
        ("raft", _) => {
            let is_it = |(mutant, ..): &&(Mutant, _, _)| format!("{mutant:?}") == name;
            let (mutant, run, search) = RAFT.iter().find(is_it)?;
            (*run, search(raft::config().plant(*mutant), limits))
        }
        ("dlock", "NeverTicks") => {
            let config = locks::config().plant(dlock::Mutant::NeverTicks);
            ("service, alone", service::alone(config, limits))
        }
        ("quorum", "DuplicateAcks") => {
            ("twice", quorum::twice(quorum::config().plant(DuplicateAcks), limits))
        }
        ("quorum", "DeletionForgets") => {
            ("deletion", quorum::deletion(quorum::config().plant(DeletionForgets), limits))
        }
        _ => return None,
    };
    match report.verdict {
        Verdict::Broken(found) => Some((run, found.broken.guarantee)),
        Verdict::Exhausted | Verdict::Stopped | Verdict::Unsound(_) => None,
    }
}
