//! Decides which configured entries a joining node takes from the members. This module performs no I/O.
//!
//! Each member has its own configuration, which may contain a typing error. The joining node keeps the entries for good,
//! so it compares the rosters of all members that it can reach.

use std::cmp::Reverse;

use super::entries::Roster;
use crate::NodeId;
use crate::net::address::Address;

/// Returns the roster `first`, with the configured entries that `replies` support best. Each reply is the address of a
/// member and that member's roster.
///
/// An entry that a member gives for itself counts most, and then the number of members that give it. An id of
/// `first` counts as mistyped if most members lack it, or if one does and its address is that of a forgotten node.
pub(crate) fn agreed(first: &Roster, replies: &[(Address, Roster)]) -> Roster {
    let support = |(id, address): &(NodeId, Address)| {
        let mut giving = replies.iter().filter(|it| it.1.address(*id) == Some(address));
        let count = giving.clone().count();
        (giving.any(|it| it.0 == *address), count)
    };
    let others = replies.iter().flat_map(|it| it.1.nodes()).filter(|entry| {
        let (is_own, count) = support(entry);
        is_own || 2 * count > replies.len()
    });
    let is_mistyped = |entry @ (id, address): &(NodeId, Address)| {
        let lacking = replies.iter().filter(|it| it.1.get(*id).is_none()).count();
        let is_former = first.entries().any(|(_, it)| it.is_forgotten && it.address == *address);
        !support(entry).0 && (2 * lacking > replies.len() || lacking > 0 && is_former)
    };
    let mut entries = Vec::from_iter(first.nodes().filter(|it| !is_mistyped(it)).chain(others));
    entries.sort_by_cached_key(|entry| Reverse(support(entry)));
    entries.into_iter().fold(first.changes(), |roster, (id, address)| {
        let is_taken = roster.nodes().any(|it| it.1 == address);
        if is_taken { roster } else { roster.merged(&Roster::configured([(id, address)])) }
    })
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn at(port: u16) -> Address {
        SocketAddr::from(([127, 0, 0, 1], port)).into()
    }

    fn roster(nodes: &[(u32, u16)]) -> Roster {
        Roster::configured(nodes.iter().map(|&(id, port)| (NodeId::new(id), at(port))))
    }

    #[test]
    fn typing_error_of_one_member_is_not_taken() {
        let right = roster(&[(1, 1), (2, 2), (3, 3), (4, 4)]);
        for wrong in [(7, 2), (2, 9)].map(|entry| roster(&[(1, 1), entry, (3, 3), (4, 4)])) {
            for others in [&[2][..], &[3, 4]] {
                let mut replies = vec![(at(1), wrong.clone())];
                replies.extend(others.iter().map(|&port| (at(port), right.clone())));
                assert_eq!(agreed(&wrong, &replies), right, "{others:?} reply");
                assert_eq!(agreed(&right, &replies), right, "{others:?} reply");
            }
        }
    }

    #[test]
    fn changes_and_uncontested_entries_stay() {
        let old = roster(&[(1, 1), (2, 2), (3, 3)]);
        let mut changed = old.clone();
        changed.change(NodeId::new(2), at(9), false);
        changed.change(NodeId::new(3), at(3), true);
        assert_eq!(agreed(&changed, &[]), changed);
        assert_eq!(agreed(&changed, &[(at(2), old.clone()), (at(3), old)]), changed);
    }

    #[test]
    fn id_that_only_the_first_member_lists_needs_a_tie_and_an_unused_address() {
        for (others, is_former, is_kept) in [(1, false, true), (1, true, false), (2, false, false)]
        {
            let (mut right, mut wrong) = (roster(&[(1, 1)]), roster(&[(1, 1), (7, 9)]));
            for roster in [&mut right, &mut wrong].into_iter().filter(|_| is_former) {
                roster.change(NodeId::new(9), at(9), true);
            }
            let mut replies = vec![(at(1), wrong.clone())];
            replies.extend((0..others).map(|port| (at(port + 2), right.clone())));
            assert_eq!(agreed(&wrong, &replies), if is_kept { wrong } else { right });
        }
    }

    #[test]
    fn entry_of_a_silent_node_needs_a_majority_of_the_replies() {
        let (short, long) = (roster(&[(1, 1)]), roster(&[(1, 1), (9, 9)]));
        for (giving, replies, expected) in [(1, 2, &short), (2, 3, &long), (3, 5, &long)] {
            let reply = |port| (at(port), if port <= giving { &long } else { &short }.clone());
            assert_eq!(&agreed(&short, &Vec::from_iter((1..=replies).map(reply))), expected);
        }
    }
}
