//! Rewrites source files, so that each mutation has a switch.

use std::cmp::Reverse;
use std::ops::Range;

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Arm, Expr};

use crate::sample::Mutation;

/// The environment variable with the numbers of the active mutations, separated by commas.
pub(crate) const ACTIVE: &str = "MUTATIONS";
/// The environment variable with the path of a file. A process appends the number of each switch that it reaches.
pub(crate) const REACHED: &str = "MUTATIONS_REACHED";

/// A file with switches.
pub(crate) struct Rewritten {
    pub(crate) text: String,
    /// The number of each mutation, with the bytes of `text` that contain it.
    pub(crate) places: Vec<(usize, Range<usize>)>,
}

/// The texts that surround a range of the source.
struct Switch {
    range: Range<usize>,
    before: String,
    after: &'static str,
}

/// Returns the function `is_mutated` for the root of a crate, for mutations with numbers below `count`.
pub(crate) fn runtime(count: usize) -> String {
    format!(
        r#"
#[allow(dead_code)]
#[inline]
pub(crate) fn is_mutated(id: usize) -> bool {{
    use std::sync::OnceLock;
    static STATES: [OnceLock<bool>; {count}] = [const {{ OnceLock::new() }}; {count}];
    *STATES[id].get_or_init(|| {{
        let path = std::env::var_os("{REACHED}").unwrap_or_default();
        if let Ok(mut file) = std::fs::File::options().append(true).open(path) {{
            let _ = std::io::Write::write_all(&mut file, format!("{{id}}\n").as_bytes());
        }}
        std::env::var("{ACTIVE}").is_ok_and(|ids| ids.split(',').any(|it| it.parse() == Ok(id)))
    }})
}}
"#
    )
}

/// Adds a switch for each of `mutations`, which belong to `source`. Omits those for which it knows no switch.
pub(crate) fn rewrite(source: &str, mutations: &[&Mutation]) -> syn::Result<Rewritten> {
    let file = syn::parse_file(source)?;
    let mut insertions = Vec::new();
    for mutation in mutations {
        let mut finder = Finder { source, mutation, found: None };
        finder.visit_file(&file);
        let Some(Switch { range, before, after }) = finder.found.or_else(|| early_return(mutation))
        else {
            continue;
        };
        // At one offset, switches end before others begin. A longer switch encloses a shorter one.
        let (length, id) = (range.len() as isize, mutation.id as isize);
        let length = length + isize::from(mutation.genre == "FnValue");
        insertions.push(((range.start, true, Reverse((length, id))), before, mutation.id));
        let end = (range.end, range.is_empty(), Reverse((-length, -id)));
        insertions.push((end, after.to_owned(), mutation.id));
    }
    insertions.sort();
    let (mut text, mut copied) = (String::new(), 0);
    let mut places: Vec<(usize, Range<usize>)> = Vec::new();
    for ((offset, ..), inserted, id) in insertions {
        text += &source[std::mem::replace(&mut copied, offset)..offset];
        let start = text.len();
        text += &inserted;
        match places.iter_mut().find(|it| it.0 == id) {
            Some((_, place)) => place.end = text.len(),
            None => places.push((id, start..text.len())),
        }
    }
    Ok(Rewritten { text: text + &source[copied..], places })
}

fn condition(mutation: &Mutation) -> String {
    format!("crate::is_mutated({})", mutation.id)
}

fn early_return(mutation: &Mutation) -> Option<Switch> {
    let before = format!("if {} {{ return {}; }} ", condition(mutation), mutation.replacement);
    (mutation.genre == "FnValue").then(|| Switch {
        range: mutation.range.clone(),
        before,
        after: "",
    })
}

/// Searches a file for the expression or the match arm that a mutation changes.
struct Finder<'a> {
    source: &'a str,
    mutation: &'a Mutation,
    found: Option<Switch>,
}

impl Finder<'_> {
    fn starts_at(&self, node: &impl Spanned) -> bool {
        node.span().byte_range().start == self.mutation.range.start
    }

    /// Returns a switch between a mutated copy of `expression` and the original.
    fn choice(&self, expression: &Expr) -> Switch {
        let range = expression.span().byte_range();
        let mutated = self.mutation.apply(self.source, range.clone());
        let before = format!("(if {} {{ {mutated} }} else {{ ", condition(self.mutation));
        Switch { range, before, after: " })" }
    }

    /// Returns `true` if the mutated operator is in the chain `expression`. Another operator may regroup the whole chain.
    fn has_operator(&self, expression: &Expr) -> bool {
        matches!(expression, Expr::Binary(it)
            if self.starts_at(&it.op) || self.has_operator(&it.left) || self.has_operator(&it.right))
    }

    /// Returns a guard that disables `arm`.
    fn deletion(&self, arm: &Arm) -> Switch {
        let is_kept = format!("!{}", condition(self.mutation));
        let end = arm.pat.span().byte_range().end;
        match &arm.pat {
            syn::Pat::Guard(guarded) => {
                let range = guarded.guard.span().byte_range();
                Switch { range, before: format!("{is_kept} && ("), after: ")" }
            }
            _ => Switch { range: end..end, before: format!(" if {is_kept}"), after: "" },
        }
    }
}

fn has_let(expression: &Expr) -> bool {
    match expression {
        Expr::Binary(it) => has_let(&it.left) || has_let(&it.right),
        _ => matches!(expression, Expr::Let(_)),
    }
}

impl Visit<'_> for Finder<'_> {
    fn visit_expr(&mut self, expression: &Expr) {
        let is_target = match (self.mutation.genre.as_str(), expression) {
            ("BinaryOperator", _) => self.has_operator(expression) && !has_let(expression),
            ("UnaryOperator", Expr::Unary(it)) => self.starts_at(&it.op),
            ("StructField", Expr::Struct(it)) => it.fields.iter().any(|it| self.starts_at(it)),
            ("MatchArmGuard", _) => expression.span().byte_range() == self.mutation.range,
            _ => false,
        };
        match is_target {
            true => self.found = Some(self.choice(expression)),
            false => visit::visit_expr(self, expression),
        }
    }

    fn visit_arm(&mut self, arm: &Arm) {
        match self.mutation.genre == "MatchArm" && self.starts_at(arm) {
            true => self.found = Some(self.deletion(arm)),
            false => visit::visit_arm(self, arm),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rewrites a function with `body`. Each change has a genre, the replaced text and its replacement.
    fn switched(body: &str, changes: &[(&str, &str, &str)]) -> String {
        let source = format!("fn f() {{ {body} }}");
        let mutations = changes.iter().enumerate().map(|(id, &(genre, old, new))| {
            let start = source.find(old).expect("the text exists");
            let (name, file) = Default::default();
            let (genre, replacement) = (genre.to_owned(), new.to_owned());
            Mutation { id, name, file, genre, range: start..start + old.len(), replacement }
        });
        let mutations = Vec::from_iter(mutations);
        let text = rewrite(&source, &Vec::from_iter(&mutations)).expect("valid source").text;
        syn::parse_file(&text).expect("a valid result");
        text["fn f() { ".len()..text.len() - 2].replace("crate::is_mutated", "on")
    }

    #[test]
    fn operator_is_replaced_within_its_whole_chain() {
        assert_eq!(
            switched("a && b && !c", &[("BinaryOperator", "&&", "||")]),
            "(if on(0) { a || b && !c } else { a && b && !c })"
        );
        assert_eq!(
            switched("if let A = a && b < c {}", &[("BinaryOperator", "<", ">")]),
            "if let A = a && (if on(0) { b > c } else { b < c }) {}"
        );
    }

    #[test]
    fn switches_at_one_position_nest() {
        let changes = [
            ("UnaryOperator", "!", ""),
            ("FnValue", "!a == b", "true"),
            ("BinaryOperator", "==", "!="),
        ];
        assert_eq!(
            switched("!a == b; c", &[changes[0], changes[2]]),
            "(if on(1) { !a != b } else { (if on(0) { a } else { !a }) == b }); c"
        );
        assert_eq!(
            switched("!a == b", &changes[..2]),
            "if on(1) { return true; } (if on(0) { a } else { !a }) == b"
        );
    }

    #[test]
    fn deleted_arm_gets_a_guard() {
        let changes = [("MatchArm", "1 => a,", ""), ("MatchArm", "2 if x || y => b,", "")];
        assert_eq!(
            switched("match n { 1 => a, 2 if x || y => b, _ => c }", &changes),
            "match n { 1 if !on(0) => a, 2 if !on(1) && (x || y) => b, _ => c }"
        );
    }
}
