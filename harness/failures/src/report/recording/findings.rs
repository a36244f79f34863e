//! Locates each violated guarantee in the recording.
//!
//! Checkers describe a violation in a sentence. This module parses the nodes and the time from that sentence, and
//! relies on all checkers using the same notation for nodes, clients, locks, tokens and times.

use cluster::{NodeId, Timestamp};

use super::{Contradiction, Finding, Recording, contradiction, millis};
use crate::checkers::guarantee::{Guarantee, Violation};

/// Converts `violation` into a finding that points into `recording`.
pub(super) fn finding(
    recording: &Recording,
    violation: &Violation,
    claimed: bool,
    found: Option<&Contradiction>,
) -> Finding {
    let Violation { guarantee, what } = violation;
    let found = found.filter(|_| *guarantee == Guarantee::Linearizability).cloned();
    let words: Vec<&str> = what
        .split(|char: char| char.is_whitespace() || "[](){},;:".contains(char))
        .filter(|word| !word.is_empty())
        .collect();
    let mut nodes: Vec<NodeId> = words.iter().filter_map(|word| node(word)).collect();
    nodes.retain(|node| recording.nodes.contains(node));
    nodes.sort_unstable();
    nodes.dedup();
    let holds = holds(recording, &words);
    let times = words.iter().filter_map(|word| time(word));
    let mut at = times.filter(|&at| at <= recording.end).max();
    if matches!(guarantee, Guarantee::MutualExclusion | Guarantee::LeaseExclusion) {
        // The violation began when the later client was granted the lock that the earlier client still held.
        at = holds.iter().map(|&index| recording.holds[index].granted).max().or(at);
    }
    let mut operations = Vec::new();
    let mut sentence = readable(what.lines().next().unwrap_or_default());
    if let Some(found) = &found {
        let stuck = &recording.operations[found.stuck];
        at = Some(stuck.returned);
        nodes = vec![stuck.node];
        operations.clone_from(&found.core);
        sentence = contradiction::sentence(found, &recording.operations);
    } else if let Some(at) = at {
        // Checkers of calls report the invocation time or the return time of a call.
        operations = (0..recording.operations.len())
            .filter(|&index| {
                let operation = &recording.operations[index];
                operation.invoked == at || operation.returned == at
            })
            .collect();
    }
    let (guarantee, detail) = (*guarantee, what.clone());
    let contradiction = found;
    Finding { guarantee, claimed, sentence, detail, at, nodes, operations, holds, contradiction }
}

/// Parses a word that consists only of a node name, such as `n3`.
fn node(word: &str) -> Option<NodeId> {
    word.strip_prefix('n')?.parse().ok().map(NodeId::new)
}

/// Parses the display format of a [`Timestamp`], such as `12.345678ms`.
fn time(word: &str) -> Option<Timestamp> {
    let (millis, nanos) = word.strip_suffix("ms")?.split_once('.')?;
    let is_whole = nanos.len() == 6 && nanos.bytes().all(|byte| byte.is_ascii_digit());
    let (millis, nanos): (u64, u64) = (millis.parse().ok()?, nanos.parse().ok()?);
    is_whole.then(|| Timestamp::from_nanos(millis.saturating_mul(1_000_000).saturating_add(nanos)))
}

/// Returns every number that directly follows the word `name`.
fn numbers(words: &[&str], name: &str) -> Vec<u64> {
    let pairs = words.windows(2).filter(|pair| pair[0] == name);
    pairs.filter_map(|pair| pair[1].parse().ok()).collect()
}

/// Returns the indexes of the holds whose lock and token both appear in `words`.
fn holds(recording: &Recording, words: &[&str]) -> Vec<usize> {
    let (locks, tokens) = (numbers(words, "lock"), numbers(words, "token"));
    let is_named = |index: &usize| {
        let hold = &recording.holds[*index];
        locks.contains(&u64::from(hold.lock)) && tokens.contains(&hold.token)
    };
    (0..recording.holds.len()).filter(is_named).collect()
}

/// Formats `line` as a sentence, with times in microsecond precision. A leading node name is not capitalized.
fn readable(line: &str) -> String {
    // Remove the brackets around printed lists.
    let line = line.replace(['[', ']'], "");
    let words = line.split(' ').map(|word| {
        let bare = word.trim_end_matches([',', ';', ':', ')', '.']);
        time(bare).map_or_else(|| word.to_owned(), |at| millis(at) + &word[bare.len()..])
    });
    let mut text = words.collect::<Vec<_>>().join(" ");
    if !text.is_empty() && !text.ends_with('.') {
        text.push('.');
    }
    let first = text.split([' ', ',']).next().unwrap_or_default();
    if node(first).is_none()
        && let Some(letter) = text.get_mut(..1)
    {
        letter.make_ascii_uppercase();
    }
    text
}
