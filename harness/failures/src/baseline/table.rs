//! Tables of text, whose columns are separated by at least two spaces.

use std::fmt;

/// The rows of a table, beginning with its header. All rows have the same length.
pub(super) struct Table(pub(super) Vec<Vec<String>>);

impl Table {
    fn columns(&self) -> impl Iterator<Item = impl Iterator<Item = &String>> {
        (0..self.0.first().map_or(0, Vec::len)).map(|index| self.0.iter().map(move |it| &it[index]))
    }

    pub(super) fn transposed(&self) -> Self {
        Self(self.columns().map(|it| it.cloned().collect()).collect())
    }
}

/// Parses tables that are separated by empty lines. Fails with the number of a line that does not fit its header.
pub(super) fn parse(text: &str) -> Result<Vec<Table>, usize> {
    let mut tables = vec![Table(Vec::new())];
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let cells = line.split("  ").map(str::trim).filter(|it| !it.is_empty());
        let row = Vec::from_iter(cells.map(str::to_owned));
        match tables.last_mut().filter(|_| !row.is_empty()) {
            Some(Table(rows)) if rows.iter().all(|it| it.len() == row.len()) => rows.push(row),
            Some(_) => return Err(number),
            None => tables.push(Table(Vec::new())),
        }
    }
    tables.retain(|it| !it.0.is_empty());
    Ok(tables)
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = Vec::from_iter(self.columns().map(|it| it.map(String::len).fold(0, Ord::max)));
        self.0.iter().try_for_each(|row| {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
            writeln!(f, "{}", Vec::from_iter(cells).join("  ").trim_end())
        })
    }
}
