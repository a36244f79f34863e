//! The verdicts on one screen: a row for each guarantee, a column for each implementation, one sign a cell.

use std::fmt::Write as _;

use super::Standing;
use crate::checkers::guarantee::Guarantee;
use crate::implementation::Implementation;
use crate::suite::{Cell, Selection};

/// How wide the table may be. Implementations that do not fit get a table of their own.
const WIDTH: usize = 100;
/// Between two columns.
const GAP: usize = 2;

/// What a cell says, and what the legend says of it, in the order of the legend.
const SIGNS: [(&str, &str); 6] = [
    ("✓", "holds"),
    ("✗", "BROKEN"),
    ("○", "not claimed, and broken (--counterexamples)"),
    ("·", "not claimed"),
    ("?", "not tried"),
    ("–", "does not apply"),
];

/// What holds, by guarantee and implementation, in at most 100 columns where names allow it.
pub fn summary(selection: &Selection, cells: &[Cell]) -> String {
    let mut text = String::new();
    let mut used = [false; SIGNS.len()];
    let names = Guarantee::ALL.map(|guarantee| guarantee.name().len());
    let first = names.into_iter().max().unwrap_or_default();
    let mut rest = &selection.implementations[..];
    while !rest.is_empty() {
        let columns;
        (columns, rest) = rest.split_at(fitting(rest, WIDTH - first));
        write_table(&mut text, &mut used, first, columns, cells);
    }
    let legend = SIGNS.iter().zip(used).filter(|(_, used)| *used);
    let legend: Vec<_> = legend.map(|((sign, what), _)| format!("{sign} {what}")).collect();
    let _ = writeln!(text, "{}", legend.join("   "));
    text
}

/// How many of `implementations` fit into `room`, one at least. The variants of one pattern stay together, if they can.
fn fitting(implementations: &[Implementation], room: usize) -> usize {
    let widths = implementations.iter().scan(0, |sum, implementation| {
        *sum += GAP + width(implementation.name);
        Some(*sum)
    });
    let most = widths.take_while(|&sum| sum <= room).count().max(1);
    let pattern = |place: usize| implementations.get(place).map(|it| halves(it.name).0);
    (1..=most).rfind(|&count| pattern(count - 1) != pattern(count)).unwrap_or(most)
}

/// A name stands in two lines, the second from its first hyphen on: `quorum` over `clock`.
fn halves(name: &str) -> (&str, &str) {
    name.split_once('-').unwrap_or((name, ""))
}

fn width(name: &str) -> usize {
    let (upper, lower) = halves(name);
    upper.len().max(lower.len())
}

fn write_table(
    text: &mut String,
    used: &mut [bool],
    first: usize,
    columns: &[Implementation],
    cells: &[Cell],
) {
    let mut line = |name: &str, of: &mut dyn FnMut(&Implementation) -> String| {
        let mut line = format!("{name:first$}");
        for implementation in columns {
            let width = width(implementation.name);
            let _ = write!(line, "{:GAP$}{:^width$}", "", of(implementation));
        }
        let _ = writeln!(text, "{}", line.trim_end());
    };
    line("", &mut |implementation| halves(implementation.name).0.to_owned());
    if columns.iter().any(|implementation| implementation.name.contains('-')) {
        line("", &mut |implementation| halves(implementation.name).1.to_owned());
    }
    for guarantee in Guarantee::ALL {
        if columns.iter().any(|implementation| implementation.judges(guarantee)) {
            line(guarantee.name(), &mut |implementation| {
                let place = place_of(&Standing::of(implementation, guarantee, cells));
                used[place] = true;
                SIGNS[place].0.to_owned()
            });
        }
    }
}

/// The place of its sign in [`SIGNS`].
fn place_of(standing: &Standing<'_>) -> usize {
    match standing {
        Standing::Held { runs: 1.., .. } => 0,
        Standing::Broken { .. } => 1,
        Standing::NotClaimed { example: Some(_) } => 2,
        Standing::NotClaimed { example: None } => 3,
        Standing::Held { runs: 0, .. } | Standing::NotTried => 4,
        Standing::NotJudged => 5,
    }
}
