//! Compares values by their `Debug` text, so that they need not implement `PartialEq`.

use std::fmt::{self, Debug};
use std::str::Chars;

/// The number of characters of a value that a report shows.
const SHOWN_MAX: usize = 400;

/// The `Debug` text of a value. Equality ignores the order of entries between braces, because equal hash maps and hash
/// sets print their entries in different orders.
#[derive(Clone, Debug)]
pub(crate) struct Text(String);

impl Text {
    pub(crate) fn of(value: &impl Debug) -> Self {
        Self(format!("{value:?}"))
    }

    fn canonical(&self) -> Vec<String> {
        entries(&mut self.0.chars(), None)
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.canonical() == other.canonical()
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.char_indices().nth(SHOWN_MAX) {
            Some((end, _)) => write!(f, "{}…", &self.0[..end]),
            None => f.write_str(&self.0),
        }
    }
}

/// Reads comma-separated entries up to the bracket `close`, and sorts them if the bracket is a brace.
fn entries(text: &mut Chars<'_>, close: Option<char>) -> Vec<String> {
    let (mut all, mut entry) = (Vec::new(), String::new());
    while let Some(next) = text.next().filter(|&next| Some(next) != close) {
        match next {
            ',' => all.push(std::mem::take(&mut entry)),
            ' ' if entry.is_empty() => {}
            '"' | '\'' => copy_literal(text, next, &mut entry),
            '(' => entry += &format!("({})", entries(text, Some(')')).join(",")),
            '[' => entry += &format!("[{}]", entries(text, Some(']')).join(",")),
            '{' => entry += &format!("{{{}}}", entries(text, Some('}')).join(",")),
            _ => entry.push(next),
        }
    }
    all.push(entry);
    if close == Some('}') {
        all.sort_unstable();
    }
    all
}

fn copy_literal(text: &mut Chars<'_>, quote: char, into: &mut String) {
    into.push(quote);
    while let Some(next) = text.next() {
        into.push(next);
        match next {
            '\\' => into.extend(text.next()),
            _ if next == quote => return,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use proptest::prelude::*;

    use super::Text;

    #[test]
    fn order_matters_outside_braces() {
        for (one, other) in [
            ("[1, 2]", "[2, 1]"),
            ("{(1, 2)}", "{(2, 1)}"),
            ("{1: 2, 3: 4}", "{1: 4, 3: 2}"),
            (r#""\"{1, 2}""#, r#""\"{2, 1}""#),
            ("} 1", "} 2"),
        ] {
            assert_ne!(Text(one.to_owned()), Text(other.to_owned()));
        }
    }

    proptest! {
        #[test]
        fn equal_hash_maps_have_equal_texts(
            entries in prop::collection::vec((r#"[a,{}()"'\\ ]{0,4}"#, r#"[a,{}"'\\]{0,4}"#), 0..8),
        ) {
            let build = || -> HashMap<_, HashSet<_>> {
                entries.iter().map(|(key, value)| (key, value.chars().collect())).collect()
            };
            prop_assert_eq!(Text::of(&Some(build())), Text::of(&Some(build())));
        }
    }
}
