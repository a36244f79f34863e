//! Distinguishes behaviour that a pattern permits from the violation of a guarantee.

use failures::checkers::guarantee::Guarantee;
use failures::implementation::Implementation;
use failures::report::recording::Finding;

/// The meaning of a checker's finding for the users of an implementation.
pub(super) struct Assessment {
    /// Whether the pattern permits the behaviour because another mechanism makes it safe.
    pub(super) permitted: bool,
    pub(super) title: String,
    pub(super) reason: &'static str,
}

impl Assessment {
    pub(super) fn of(implementation: &Implementation, finding: &Finding) -> Self {
        let guarantee = finding.guarantee;
        let claims = |guarantee| implementation.claims.contains(&guarantee);
        let permitted =
            |name, reason| Self { permitted: true, title: format!("Permitted: {name}"), reason };
        let violated =
            |reason| Self { permitted: false, title: format!("Violated: {guarantee}"), reason };
        match guarantee {
            _ if finding.claimed => {
                violated("The implementation claims this guarantee, so this is a bug.")
            }
            _ if claims(guarantee) => violated("The scenario is outside the fault model."),
            Guarantee::NoSplitBrain if claims(Guarantee::LeaderCompleteness) => permitted(
                "a stale leader",
                "This is safe. A majority has moved to a later term and rejects the old leader, \
                 which therefore cannot commit a new write or confirm a read.",
            ),
            Guarantee::MutualExclusion if claims(Guarantee::FencedMutualExclusion) => permitted(
                "a stale lock holder",
                "This is safe if the resource checks fencing tokens. Only the new holder has a valid \
                 lease, and after its first write the resource rejects the older token.",
            ),
            Guarantee::NoSplitBrain | Guarantee::ElectionSafety => violated(
                "Both leaders serve clients. This algorithm needs no majority, so it does not claim \
                 the guarantee.",
            ),
            _ => violated(
                "Clients can observe this anomaly. This configuration does not claim the guarantee.",
            ),
        }
    }
}
