//! Checks that the identifiers in the guide's tables exist in the code.

use std::fs;

use crate::markdown::{cells, pages, prose};
use crate::root;

/// Returns the code spans in `cell`.
fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// Returns `true` if `word` occurs in `code` as a whole identifier.
fn has_word(code: &str, word: &str) -> bool {
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '_';
    code.match_indices(word).any(|(at, _)| {
        !code[..at].ends_with(is_part) && !code[at + word.len()..].starts_with(is_part)
    })
}

/// If a row's last cell names a source file, the identifiers in the preceding cell must occur in that file.
#[test]
fn identifiers_in_tables_exist_in_the_named_files() {
    let (mut count, mut problems) = (0, Vec::new());
    for page in pages(&root().join("docs/guide")) {
        let text = fs::read_to_string(&page).expect("the page can be read");
        for (number, line) in prose(&text) {
            let Some(cells) = cells(line) else { continue };
            let [.., names, file] = cells[..] else { continue };
            let Some(file) = quoted(file).next().filter(|file| file.ends_with(".rs")) else {
                continue;
            };
            let code = fs::read_to_string(root().join(file)).unwrap_or_default();
            for name in quoted(names) {
                count += 1;
                if !has_word(&code, name) {
                    problems.push(format!("{}:{number}: {file} has no `{name}`", page.display()));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(count > 30, "only {count} names were found");
}
