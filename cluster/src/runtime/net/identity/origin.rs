//! Decides whether two nodes belong to the same cluster. This module performs no I/O.
//!
//! ```text
//!             meets an empty node, once it has         the lowest node creates a lineage,
//!             tried all listed nodes                   or a peer that it knows has one
//!  Undecided ─────────────────────────────▶ Unnamed ─────────────────────────────────▶ Founded(lineage)
//!      └──── meets a node with data, and takes that node's origin
//! ```
//! A node of an earlier release is `Unnamed` or `Restored`. Only the lowest listed node creates a lineage, so the nodes
//! need no consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::lineage::Lineage;
use crate::{InvalidConfig, Members, NodeId};

/// The cluster to which a node's data belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The node has no data, and has met no peer.
    Undecided {
        is_joining: bool,
    },
    /// The cluster has no lineage yet, or this node has not learned it.
    Unnamed,
    Founded(Lineage),
    Restored(Lineage),
}

/// The part of an [`Origin`] that 7e28fff can decode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ancestry {
    Undecided { is_joining: bool },
    Original,
    Restored(Lineage),
}

/// The facts about a peer that its handshake has established.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contact {
    pub(crate) origin: Origin,
    /// Whether the peer has a directory, and runs a release that stores the lineage of a founded cluster.
    pub(crate) is_current: bool,
    /// Whether one of the two nodes knows the other only with another disk, and neither recognises the other's disk.
    pub(crate) is_stranger: bool,
}

/// The outcome of a contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meeting {
    /// The nodes may communicate, and this node has the given origin from now on.
    Agree(Origin),
    /// Both nodes are empty, and must not found a cluster yet.
    Wait,
    Differ,
}

impl Origin {
    pub(crate) fn from_parts(ancestry: Ancestry, founded: Option<Lineage>) -> Self {
        match ancestry {
            Ancestry::Undecided { is_joining } => Self::Undecided { is_joining },
            Ancestry::Original => founded.map_or(Self::Unnamed, Self::Founded),
            Ancestry::Restored(lineage) => Self::Restored(lineage),
        }
    }

    pub(crate) fn ancestry(self) -> Ancestry {
        match self {
            Self::Undecided { is_joining } => Ancestry::Undecided { is_joining },
            Self::Unnamed | Self::Founded(_) => Ancestry::Original,
            Self::Restored(lineage) => Ancestry::Restored(lineage),
        }
    }

    pub(crate) fn founded(self) -> Option<Lineage> {
        if let Self::Founded(lineage) = self { Some(lineage) } else { None }
    }

    pub(crate) fn is_undecided(self) -> bool {
        matches!(self, Self::Undecided { .. })
    }

    pub(crate) fn has_lineage(self) -> bool {
        matches!(self, Self::Founded(_) | Self::Restored(_))
    }

    /// Returns `true` if both origins have a lineage, and the lineages differ.
    pub(crate) fn contradicts(self, other: Self) -> bool {
        self.has_lineage() && other.has_lineage() && self != other
    }

    /// Returns the lineage that a client should use, given the origins of the nodes that it reaches: the most frequent
    /// one. A tie is resolved only in favour of the `current` choice.
    pub(crate) fn prevailing(origins: &[Self], current: Option<Self>) -> Option<Self> {
        let rank = |origin: Self| {
            (origins.iter().filter(|&&it| it == origin).count(), Some(origin) == current)
        };
        let mut lineages = origins.iter().copied().filter(|it| it.has_lineage());
        let best = lineages.clone().max_by_key(|&it| rank(it))?;
        lineages.all(|it| it == best || rank(it) < rank(best)).then_some(best)
    }

    /// Compares this node's origin with that of `peer`. `may_found` is the result of [`Survey::permits_founding`].
    pub(crate) fn meet(self, peer: Contact, may_found: bool) -> Meeting {
        const FOUNDER: Origin = Origin::Undecided { is_joining: false };
        match (self, peer.origin) {
            (FOUNDER, FOUNDER) if may_found => Meeting::Agree(Self::Unnamed),
            (Self::Undecided { .. }, Self::Undecided { .. }) => Meeting::Wait,
            (Self::Undecided { .. }, theirs) => Meeting::Agree(theirs),
            // Only a hello can be undecided. Its sender decides when it receives the welcome.
            (own, Self::Undecided { .. }) => Meeting::Agree(own),
            (own, theirs) if own == theirs => Meeting::Agree(own),
            (Self::Founded(_), Self::Unnamed) if !peer.is_current || !peer.is_stranger => {
                Meeting::Agree(self)
            }
            (Self::Unnamed, theirs @ Self::Founded(_)) if !peer.is_stranger => {
                Meeting::Agree(theirs)
            }
            _ => Meeting::Differ,
        }
    }
}

/// The text of an origin in messages.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Undecided { .. } | Self::Unnamed => {
                f.write_str("none (not restored from a backup)")
            }
            Self::Founded(lineage) => write!(f, "{lineage} (not restored from a backup)"),
            Self::Restored(lineage) => write!(f, "{lineage} (restored from a backup)"),
        }
    }
}

/// The contents of the file `origin`, which holds every origin except a restored one.
pub(crate) struct OriginFile(pub(crate) Origin);

impl fmt::Display for OriginFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Origin::Undecided { .. } => writeln!(f, "undecided"),
            Origin::Unnamed | Origin::Restored(_) => writeln!(f, "none"),
            Origin::Founded(lineage) => writeln!(f, "{lineage}"),
        }
    }
}

impl FromStr for OriginFile {
    type Err = InvalidConfig;

    fn from_str(text: &str) -> Result<Self, InvalidConfig> {
        Ok(Self(match text.trim() {
            "undecided" => Origin::Undecided { is_joining: false },
            "none" => Origin::Unnamed,
            lineage => Origin::Founded(lineage.parse()?),
        }))
    }
}

/// The outcome of a node's latest attempt to connect to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// Nothing that belongs to this cluster has replied.
    Absent,
    /// A node of a cluster with this name has replied, but does not list this node, has another id, or has data and
    /// other settings.
    Objects,
    /// The peer has accepted this node, but [cannot store a lineage](Contact::is_current).
    Outdated,
    Current,
}

/// The answers of a node's peers.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    latest: BTreeMap<NodeId, Answer>,
    /// The peers that have objected, and have not accepted this node since. Their cluster outlasts their restart.
    objectors: BTreeSet<NodeId>,
    /// Whether the node is not among the [founders](crate::Node::founders).
    pub(crate) is_spare: bool,
    /// Whether a peer has shown that the node's disk replaces a lost disk.
    pub(crate) is_replacement: bool,
}

impl Survey {
    pub(crate) fn note(&mut self, peer: NodeId, answer: Answer) {
        match answer {
            Answer::Objects => _ = self.objectors.insert(peer),
            Answer::Outdated | Answer::Current => self.withdraw(peer),
            Answer::Absent => {}
        }
        let known = self.latest.entry(peer).or_insert(answer);
        // A peer that has gone down may return with the same release.
        if (*known, answer) != (Answer::Outdated, Answer::Absent) {
            *known = answer;
        }
    }

    /// Forgets the objection of `peer`.
    pub(crate) fn withdraw(&mut self, peer: NodeId) {
        self.objectors.remove(&peer);
    }

    pub(crate) fn has_objection(&self, peer: NodeId) -> bool {
        self.objectors.contains(&peer)
    }

    fn answers(
        &self,
        here: NodeId,
        members: &Members,
    ) -> impl Iterator<Item = Option<Answer>> + Clone {
        members.others(here).map(|peer| self.latest.get(&peer).copied())
    }

    /// Returns `true` if every peer has been tried, and none of them suggests that the cluster exists already.
    pub(crate) fn permits_founding(&self, here: NodeId, members: &Members) -> bool {
        !self.is_spare
            && members
                .others(here)
                .all(|it| self.latest.contains_key(&it) && !self.has_objection(it))
    }

    /// Returns `true` if `here`, which has no lineage, must create the lineage of its cluster. If the cluster had one,
    /// a node of the majority would have passed it on. A lost disk may have been that node, so its replacement asks all.
    pub(crate) fn permits_lineage(&self, here: NodeId, members: &Members) -> bool {
        let mut answers = self.answers(here, members);
        let needed = if self.is_replacement { members.count() } else { members.majority() };
        members.iter().next() == Some(here)
            && answers.clone().filter(|&it| it == Some(Answer::Current)).count() + 1 >= needed
            && answers.all(|answer| matches!(answer, Some(Answer::Absent | Answer::Current)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origins() -> [Origin; 6] {
        let [one, other] = ["1", "2"].map(|digit| digit.repeat(16).parse().expect("a lineage"));
        let undecided = |is_joining| Origin::Undecided { is_joining };
        [
            undecided(false),
            undecided(true),
            Origin::Unnamed,
            Origin::Founded(one),
            Origin::Founded(other),
            Origin::Restored(one),
        ]
    }

    #[test]
    fn most_frequent_lineage_prevails_and_the_current_one_wins_a_tie() {
        let [empty, _, unnamed, one, other, third] = origins();
        for (origins, current, expected) in [
            (&[empty, unnamed][..], Some(one), None),
            (&[unnamed, unnamed, one], None, Some(one)),
            (&[one, other], None, None),
            (&[one, other], Some(one), Some(one)),
            (&[one, other], Some(third), None),
            (&[other, one, other], Some(one), Some(other)),
        ] {
            assert_eq!(Origin::prevailing(origins, current), expected, "{origins:?}, {current:?}");
        }
    }

    /// The node that accepts a connection decides first, and its welcome carries the result.
    #[test]
    fn both_sides_of_a_handshake_reach_the_same_origin() {
        for (caller, callee, is_stranger) in origins()
            .into_iter()
            .flat_map(|a| origins().map(|b| (a, b)))
            .flat_map(|(a, b)| [(a, b, false), (a, b, true)])
        {
            let contact = |origin| Contact { origin, is_current: true, is_stranger };
            if let Meeting::Agree(decided) = callee.meet(contact(caller), true) {
                assert_eq!(
                    caller.meet(contact(decided), false),
                    Meeting::Agree(decided),
                    "{caller:?} calls {callee:?}"
                );
            }
        }
    }

    #[test]
    fn only_the_lowest_node_names_a_cluster_and_only_after_the_upgrade() {
        let (members, id) = (Members::first(3).expect("members"), NodeId::new);
        let mut survey = Survey::default();
        survey.note(id(2), Answer::Current);
        assert!(!survey.permits_lineage(id(1), &members), "n3 was not tried");
        survey.note(id(3), Answer::Outdated);
        survey.note(id(3), Answer::Absent);
        assert!(!survey.permits_lineage(id(1), &members), "n3 may return with the earlier release");
        survey.note(id(3), Answer::Current);
        assert!(survey.permits_lineage(id(1), &members));
        survey.note(id(1), Answer::Current);
        assert!(!survey.permits_lineage(id(2), &members));
        survey.note(id(3), Answer::Absent);
        assert!(survey.permits_lineage(id(1), &members));
        survey.is_replacement = true;
        assert!(
            !survey.permits_lineage(id(1), &members),
            "n3 may have the lineage of the lost disk"
        );
    }

    #[test]
    fn named_and_unnamed_nodes_agree_unless_their_disks_show_another_cluster() {
        let [founder, _, unnamed, named, ..] = origins();
        for (own, origin, is_current, is_stranger, expected) in [
            (named, unnamed, true, false, Meeting::Agree(named)),
            (named, unnamed, false, true, Meeting::Agree(named)),
            (named, unnamed, true, true, Meeting::Differ),
            (unnamed, named, true, false, Meeting::Agree(named)),
            (unnamed, named, true, true, Meeting::Differ),
            (founder, founder, true, false, Meeting::Wait),
        ] {
            assert_eq!(own.meet(Contact { origin, is_current, is_stranger }, false), expected);
            assert_eq!(OriginFile(own).to_string().parse().map(|OriginFile(it)| it), Ok(own));
        }
    }

    #[test]
    fn objection_lasts_while_its_node_is_down() {
        let (members, id, mut survey) =
            (Members::first(2).unwrap(), NodeId::new, Survey::default());
        for (answer, founds) in
            [(Answer::Objects, false), (Answer::Absent, false), (Answer::Current, true)]
        {
            survey.note(id(2), answer);
            assert_eq!(survey.permits_founding(id(1), &members), founds, "{answer:?}");
        }
    }

    #[test]
    fn founding_needs_no_objection_and_naming_also_needs_a_majority() {
        let (members, id) = (Members::first(3).unwrap(), NodeId::new);
        for (answers, founds, names) in [
            (&[Answer::Current][..], false, false),
            (&[Answer::Current, Answer::Objects], false, false),
            (&[Answer::Absent, Answer::Absent], true, false),
            (&[Answer::Current, Answer::Absent], true, true),
        ] {
            let mut survey = Survey::default();
            (2..).zip(answers).for_each(|(peer, &answer)| survey.note(id(peer), answer));
            assert_eq!(survey.permits_founding(id(1), &members), founds, "{answers:?}");
            assert_eq!(survey.permits_lineage(id(1), &members), names, "{answers:?}");
        }
    }
}
