//! A one-screen summary of the verdicts, with a row per guarantee, a column per implementation and a symbol per cell.

use std::fmt::Write as _;

use super::Standing;
use crate::checkers::guarantee::Guarantee;
use crate::implementation::Implementation;
use crate::report::marks;
use crate::suite::{Cell, Selection};

/// The maximum width of the table. Implementations that do not fit continue in another table.
const WIDTH: usize = 100;
/// The number of spaces between two columns.
const GAP: usize = 2;

/// The symbols and their legend entries, in legend order.
const SIGNS: [(&str, &str); 6] = [
    (marks::HOLDS, "holds"),
    (marks::BROKEN, "BROKEN"),
    (marks::COUNTEREXAMPLE, "not claimed, and broken (--counterexamples)"),
    (marks::NOT_CLAIMED, "not claimed"),
    (marks::UNDECIDED, "not tried"),
    (marks::NOT_APPLICABLE, "does not apply"),
];

/// Returns the results by guarantee and implementation. Lines are at most 100 characters wide, if the names allow.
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

/// Returns the number of `implementations` that fit into `room` characters, which is at least one. Variants of the same
/// pattern are kept together if possible.
fn fitting(implementations: &[Implementation], room: usize) -> usize {
    let widths = implementations.iter().scan(0, |sum, implementation| {
        *sum += GAP + width(implementation.name);
        Some(*sum)
    });
    let most = widths.take_while(|&sum| sum <= room).count().max(1);
    let pattern = |place: usize| implementations.get(place).map(|it| halves(it.name).0);
    (1..=most).rfind(|&count| pattern(count - 1) != pattern(count)).unwrap_or(most)
}

/// Splits a name at the first hyphen into two header lines, such as `quorum` and `clock`.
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

/// Returns the index in [`SIGNS`] of the symbol for `standing`.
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
