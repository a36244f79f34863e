//! Typing errors in command lines.

use std::ops::Range;

use cluster::Rng;

/// The characters between options and between the entries of a list.
const SEPARATORS: [char; 2] = [' ', ','];

/// Returns `line` with one wrong node id, host or port. Returns `None` if it has none of these.
///
/// If `line` is an edit of `earlier`, the error is usually in an edited entry.
pub(crate) fn mistype(line: &str, earlier: &str, rng: &mut Rng) -> Option<String> {
    let is_edited = |number: &Range<usize>| {
        let start = line[..number.start].rfind(SEPARATORS).map_or(0, |at| at + 1);
        let entry = line[start..].split(SEPARATORS).next();
        earlier.split(SEPARATORS).all(|it| Some(it) != entry)
    };
    let mut ranges = numbers(line);
    if !earlier.is_empty() && ranges.iter().any(is_edited) && rng.below(4) > 0 {
        ranges.retain(is_edited);
    }
    let range = rng.pick(&ranges)?.clone();
    let right: u64 = line[range.clone()].parse().ok()?;
    let wrong = if right > 100 { right + 1 } else { (right + rng.below(6)) % 7 + 1 };
    Some(format!("{}{wrong}{}", &line[..range.start], &line[range.end..]))
}

/// Returns the positions of the ids, hosts and ports in `line`.
fn numbers(line: &str) -> Vec<Range<usize>> {
    let bytes = line.as_bytes();
    let starts = (1..bytes.len())
        .filter(|&at| bytes[at].is_ascii_digit() && !bytes[at - 1].is_ascii_digit());
    let ranges = starts.map(|start| {
        start..start + bytes[start..].iter().take_while(|it| it.is_ascii_digit()).count()
    });
    let is_wanted = |range: &Range<usize>| {
        let (before, after) =
            (bytes[range.start - 1], bytes.get(range.end).copied().unwrap_or(b' '));
        let is_id = b" ,".contains(&before) && b" ,=".contains(&after) && range.len() < 3;
        is_id || after == b':' || before == b':'
    };
    ranges.filter(is_wanted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_hosts_and_ports_are_mistyped() {
        let line = "restore --id 2 --lineage 5be1f07a9c3d2e44 --nodes 1=10.0.0.9:7001,3=db-4:7002";
        let found: Vec<_> = numbers(line).into_iter().map(|range| &line[range]).collect();
        assert_eq!(found, ["2", "1", "9", "7001", "3", "4", "7002"]);
        let mut rng = Rng::from_seed(1);
        assert!((0..200).all(|_| mistype(line, "", &mut rng).is_some_and(|wrong| wrong != line)));
    }
}
