//! Applies each kind of API change to a small crate, runs rustdoc on it, and checks the reported breaks.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use serde_json::json;

use super::listing::{self, Listing};
use super::{RUSTDOC_FLAGS, compare, folder};

const RELEASED: &str = r#"
mod inner {
    #[derive(Clone)]
    pub struct Id(u64);
    pub struct Pair { pub left: Id, pub right: u8 }
    pub enum Kind { Full, Witness { since: u8 } }
    #[non_exhaustive]
    pub enum Open { First }
}
pub use inner::{Id, Kind, Open, Pair};
#[doc(hidden)]
pub type Old = Id;
pub trait Machine { fn apply(&self); fn size(&self) -> usize { 0 } }
pub fn find(id: Id) -> Option<Kind> { None }
#[cfg(feature = "net")]
mod remote { impl crate::Id { pub fn connect(&self) {} } }
"#;

fn list(source: &str, released: &Listing) -> Listing {
    let mut rustdoc = Command::new(folder().join("rustdoc"));
    rustdoc.args(["-", "--crate-name", "lib", "--edition", "2024", "--output", "-"]);
    rustdoc.args(["--cfg", r#"feature="net""#, "--cfg", r#"feature="tls""#]);
    rustdoc.args(RUSTDOC_FLAGS.split_whitespace()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut rustdoc = rustdoc.spawn().expect("rustdoc starts");
    rustdoc.stdin.take().expect("piped").write_all(source.as_bytes()).expect("rustdoc reads");
    let output = rustdoc.wait_with_output().expect("rustdoc ends");
    let document = serde_json::from_slice(&output.stdout).expect("the source compiles");
    let mut listing = listing::of(&[document], |_| true, released).expect("a known format");
    listing.add_features(&[&json!({"name": "lib", "features": {"net": [], "tls": ["net"]}})]);
    listing
}

/// Applies a change, given as text replacements, and returns the reported breaks.
fn breaks_of(change: &[(&str, &str)]) -> Vec<String> {
    static LINES: LazyLock<String> =
        LazyLock::new(|| list(RELEASED, &Listing::default()).lines_of("lib"));
    let released = Listing::parse(&LINES);
    let source = change.iter().fold(RELEASED.to_owned(), |source, (from, to)| {
        assert!(source.contains(from), "{from}");
        source.replace(from, to)
    });
    let breaks = compare::breaks(&released, &list(&source, &released));
    breaks.into_iter().map(|it| it.summary).collect()
}

#[track_caller]
fn check_break(change: &[(&str, &str)], expected: &str) {
    let breaks = breaks_of(change);
    assert!(breaks.iter().any(|it| it.contains(expected)), "{expected:?} in {breaks:#?}");
}

#[test]
fn removing_an_item_is_a_breaking_change() {
    check_break(&[("pub fn find", "fn find")], "lib::find fn(lib::Id)");
    check_break(&[("pub type Old", "type Old")], "lib::Old is lib::Id");
    check_break(&[("#[derive(Clone)]", "")], "lib::Id impl clone::Clone");
}

#[test]
fn changing_the_type_of_an_item_is_a_breaking_change() {
    check_break(&[("find(id: Id)", "find(id: &Id)")], "lib::find fn(lib::Id)");
    check_break(&[("right: u8", "right: u16")], "lib::Pair::right field u8");
    check_break(&[("Id(u64)", "Id(std::rc::Rc<u64>)")], "lib::Id impl marker::Send");
}

#[test]
fn new_variant_or_field_of_an_exhaustive_type_is_a_breaking_change() {
    check_break(&[("since: u8 } }", "since: u8 }, New }")], "lib::Kind has-only");
    check_break(&[("since: u8", "since: u8, new: u8")], "lib::Kind::Witness has-only");
    check_break(&[("right: u8", "right: u8, private: u8")], "lib::Pair has-only");
    check_break(&[("pub enum Kind", "#[non_exhaustive] pub enum Kind")], "lib::Kind has-only");
}

#[test]
fn new_required_method_is_a_breaking_change() {
    check_break(&[("fn apply(&self);", "fn apply(&self); fn new(&self);")], "lib::Machine::new");
    check_break(&[("usize { 0 }", "usize;")], "lib::Machine::size");
}

#[test]
fn requiring_another_feature_is_a_breaking_change() {
    check_break(&[("pub fn find", r#"#[cfg(feature = "net")] pub fn find"#)], "lib/net: lib::find");
    check_break(&[(r#""net""#, r#""tls""#)], "lib/tls: lib::Id::connect");
}

#[test]
fn api_listing_lets_a_declared_module_shadow_a_glob_import() {
    let source = "mod old { pub mod part { pub fn gone() {} } } pub use old::*; pub mod part { pub fn kept() {} }";
    let lines = list(source, &Listing::default()).lines_of("lib");
    assert!(lines.contains("lib::part::kept") && !lines.contains("gone"), "{lines}");
}

#[test]
fn always_enabled_feature_is_not_listed_as_required() {
    let mut listing = Listing::parse("lib::find fn() [needs base/net base/tls]");
    let dependencies = json!([
        {"name": "base", "features": ["net"]},
        {"name": "base", "features": ["tls"], "kind": "dev"},
    ]);
    listing.remove_implied_features(&[&json!({"name": "lib", "dependencies": dependencies})]);
    assert_eq!(listing.lines_of("lib"), "lib::find fn() [needs base/tls]\n");
}

/// Variants cannot be imported through a type alias.
#[test]
fn renaming_an_enum_behind_a_type_alias_is_a_breaking_change() {
    let change = [("Kind", "Sort"), ("pub trait", "pub type Kind = Sort; pub trait")];
    check_break(&change, "lib::Kind re-exported");
}

#[test]
fn compatible_api_changes_are_not_reported_as_breaking() {
    let changes: &[&[(&str, &str)]] = &[
        &[("inner", "elsewhere")],
        &[(
            "mod remote { impl crate::Id { pub fn connect(&self) {} } }",
            "impl Id { pub fn connect(&self) {} }",
        )],
        &[("Open { First }", "Open { First, Second }"), ("Id(u64)", "Id(u64, u8)")],
        &[("fn apply(&self);", "fn apply(&self) {} fn more(&self) {}")],
        &[("pub fn find(id", "pub trait New { fn new(&self); } pub const fn find(other")],
        &[("Kind", "Sort"), ("pub trait", "pub use Sort as Kind; pub trait")],
        &[("Pair", "Couple"), ("pub trait", "pub type Pair = Couple; pub trait")],
        &[("pub type Old = Id;", "pub use Id as Old;")],
    ];
    for change in changes {
        assert_eq!(breaks_of(change), [""; 0], "{change:?}");
    }
}

#[test]
fn amended_api_listing_entry_is_checked_in_its_new_form() {
    let mut released = Listing::parse("lib::f fn(u8)");
    released.amend("# Wider.\n- lib::f fn(u8)\n+ lib::f fn(impl Into<u8>)").expect("it applies");
    let count = |current| compare::breaks(&released, &Listing::parse(current)).len();
    assert_eq!([count("lib::f fn(impl Into<u8>)"), count("")], [0, 1]);
    assert!(released.amend("- lib::g fn()").is_err());
}

#[test]
fn package_with_a_hyphen_is_recorded_with_its_features_and_items() {
    let own = "raft-test/net feature\nraft_test::Check struct\n";
    assert_eq!(Listing::parse(&format!("raft module\n{own}")).lines_of("raft-test"), own);
}
