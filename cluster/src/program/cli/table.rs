//! Tabular terminal output.

use unicode_width::UnicodeWidthStr as _;

/// Formats `rows` below `head`, with two spaces between columns. Lines never wrap, because scripts parse them.
///
/// Each column is as wide as its longest cell. After the first column, the last text of a row extends into the empty cells
/// that follow it, so the error of one node does not widen the rows of the others.
pub fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let rows = rows.iter().map(|row| row.each_ref().map(String::as_str));
    let rows = Vec::from_iter([head].into_iter().chain(rows));
    let last_text =
        |row: &[&str]| row.iter().rposition(|cell| !cell.is_empty()).unwrap_or(0).max(1);
    let mut widths = [0; N];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row).take(last_text(row)) {
            *width = cell.width().max(*width);
        }
    }
    let line = |row: &[&str; N]| {
        let pad = |(cell, width): (&&str, usize)| {
            format!("{cell}{}  ", " ".repeat(width.saturating_sub(cell.width())))
        };
        String::from_iter(row.iter().zip(widths).map(pad)).trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn columns_are_as_wide_as_their_longest_cell() {
        let rows = [["n1".to_owned(), "leader".to_owned()], ["n10".to_owned(), String::new()]];
        assert_eq!(super::table(["id", "role"], &rows), "id   role\nn1   leader\nn10\n");
    }

    #[test]
    fn error_does_not_widen_its_column() {
        let rows = [["n1", "東京都", "t1"], ["n2", "connection refused", ""]];
        let table = super::table(["id", "role", "term"], &rows.map(|it| it.map(str::to_owned)));
        assert_eq!(table, "id  role    term\nn1  東京都  t1\nn2  connection refused\n");
    }
}
