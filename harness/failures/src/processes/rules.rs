//! Generates the `nft` rules that apply faults to the links between hosts.
//!
//! The hub forwards all traffic between hosts, so a single table in the hub controls all links and is replaced in a
//! single transaction. Traffic to and from the hub itself is not forwarded, so clients are never affected.

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use cluster::{Cuts, LinkFault};

/// The name prefix of the hub's interfaces to the hosts.
pub(super) const LINK: &str = "h";
/// The name of the device that delays packets.
pub(super) const RELAY: &str = "relay";
/// Packets with this mark are routed to the relay.
pub(super) const HELD: u32 = 1;
/// The address of the relay's far end, to which duplicated packets are sent.
pub(super) const RELAY_FAR: Ipv4Addr = Ipv4Addr::new(10, 77, 1, 2);
/// The number of dropped packets per connection reset.
const RESETS: u32 = 20;

/// Returns the complete table, which atomically replaces the previous table.
pub(super) fn table(hosts: &[Ipv4Addr], cuts: &Cuts, links: &LinkFault) -> String {
    let mut text = String::from("table ip links {}\ndelete table ip links\ntable ip links {\n");
    // Packets that return from the relay are accepted without applying the rules again.
    let mut chain = |head: &str, rules: &[String]| {
        let _ = writeln!(text, "chain {head}; policy accept;");
        let _ = writeln!(text, "iifname != \"{LINK}*\" accept");
        for rule in rules {
            let _ = writeln!(text, "{rule}");
        }
        text.push_str("}\n");
    };
    chain("held { type filter hook prerouting priority mangle", &held(hosts, links));
    let mut rules = cut(hosts, cuts);
    rules.extend(lost(links));
    chain("passed { type filter hook forward priority filter", &rules);
    text.push_str("}\n");
    text
}

/// Returns the rules that drop all packets on cut links.
fn cut(hosts: &[Ipv4Addr], cuts: &Cuts) -> Vec<String> {
    let mut rules = Vec::new();
    for (from, source) in hosts.iter().enumerate() {
        for (to, target) in hosts.iter().enumerate() {
            if cuts.is_cut(from, to) {
                rules.push(format!("ip saddr {source} ip daddr {target} drop"));
            }
        }
    }
    rules
}

/// Returns the rules that drop packets, reset connections and duplicate packets.
fn lost(links: &LinkFault) -> Vec<String> {
    let mut rules = Vec::new();
    let resets = links.loss_ppm.min(1_000_000) / RESETS;
    if resets > 0 {
        rules.push(format!("meta l4proto tcp {} reject with tcp reset", chance(resets)));
    }
    if links.loss_ppm > 0 {
        rules.push(format!("{} drop", chance(links.loss_ppm)));
    }
    if links.duplicate_ppm > 0 {
        let twice = chance(links.duplicate_ppm);
        rules.push(format!("{twice} dup to {RELAY_FAR} device \"{RELAY}\""));
    }
    rules
}

/// Returns the rules that route packets through the relay.
fn held(hosts: &[Ipv4Addr], links: &LinkFault) -> Vec<String> {
    if links.delay_ppm == 0 {
        return Vec::new();
    }
    // Delay only packets to other hosts. Packets to the hub belong to clients.
    let hosts = hosts.iter().map(Ipv4Addr::to_string).collect::<Vec<_>>().join(", ");
    vec![format!("ip daddr {{ {hosts} }} {} meta mark set {HELD}", chance(links.delay_ppm))]
}

/// Returns a condition that matches `ppm` out of a million packets.
fn chance(ppm: u32) -> String {
    match ppm {
        // `nft` rejects a comparison that is always true.
        1_000_000.. => String::new(),
        _ => format!("numgen random mod 1000000 < {ppm}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 77, 0, 1), Ipv4Addr::new(10, 77, 0, 2)];

    #[test]
    fn healthy_links_produce_no_packet_filter_rules() {
        let table = table(&HOSTS, &Cuts::none(2), &LinkFault::default());
        assert!(!table.contains("drop") && !table.contains("numgen"), "{table}");
    }

    #[test]
    fn cut_drops_packets_in_one_direction_only() {
        let mut cuts = Cuts::none(2);
        cuts.cut(1, 0);
        let table = table(&HOSTS, &cuts, &LinkFault::default());
        assert!(table.contains("ip saddr 10.77.0.2 ip daddr 10.77.0.1 drop"), "{table}");
        assert!(!table.contains("ip saddr 10.77.0.1"), "{table}");
    }

    #[test]
    fn loss_of_a_million_ppm_or_more_drops_every_packet() {
        for (loss_ppm, rule) in [
            (999_999, "\nnumgen random mod 1000000 < 999999 drop\n"),
            (1_000_000, "\n drop\n"),
            (u32::MAX, "\n drop\n"),
        ] {
            let links = LinkFault { loss_ppm, ..LinkFault::default() };
            let table = table(&HOSTS, &Cuts::none(2), &links);
            assert!(table.contains(rule), "{table}");
        }
    }
}
