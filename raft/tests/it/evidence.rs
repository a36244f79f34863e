//! Checks the claims that `EVIDENCE.md` and the README make about tests and examples.

use std::path::Path;

fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the concatenated files of `folder`. Subdirectories are skipped, because they contain no tests.
fn texts(folder: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let files = std::fs::read_dir(folder).expect("the suite is there");
    let paths = files.map(|file| file.expect("readable").path()).filter(|it| it.is_file());
    paths.map(|path| std::fs::read_to_string(path).expect("text")).collect()
}

fn tests(text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.trim() != "#[test]" {
            continue;
        }
        let name = lines.by_ref().find_map(|line| line.trim().strip_prefix("fn "));
        names.push(name.and_then(|rest| rest.split('(').next()).expect("a test has a name"));
    }
    names
}

fn body<'a>(text: &'a str, test: &str) -> &'a str {
    let found = text.split_once(&format!("fn {test}()"));
    found.and_then(|(_, rest)| rest.split("\n}\n").next()).expect("present")
}

/// Returns the function that catches the planted bug `mutant`. Parses arms of the form
/// `Mutant::Name => file::function` in `mutants.rs`.
fn catcher<'a>(mutants: &'a str, mutant: &str) -> Option<&'a str> {
    let named = format!("Mutant::{mutant}");
    mutants.match_indices(&named).find_map(|(at, _)| {
        let rest = &mutants[at + named.len()..];
        let (others, arm) = rest.split_once("=>")?;
        let arm = arm.trim_start().trim_start_matches('{').trim_start();
        let function = arm.split([',', '\n']).next()?.rsplit("::").next();
        function.filter(|_| !others.starts_with(char::is_alphanumeric))
    })
}

/// Returns each table row of `text` as its first cell and the remainder. Header rows are skipped.
fn rows(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let rows = text.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" | "));
    rows.filter(|(_, shown)| !shown.starts_with("shown by"))
}

/// Returns the spans of `text` that are enclosed in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn every_test_and_bug_named_in_the_evidence_exists() {
    let (own, world) = (texts("tests/it"), texts("../cluster/tests/it"));
    let (own, world, mutants) = (tests(&own), tests(&world), read("src/mutants.rs"));
    let evidence = read("EVIDENCE.md");
    let mut count = 0;
    for (row, shown) in rows(&evidence) {
        assert!(shown.contains('`') || shown.contains("not yet"), "no evidence for: {row}");
        let tests = if shown.starts_with("cluster/tests/it: ") { &world } else { &own };
        for name in quoted(shown) {
            count += 1;
            match name.strip_prefix("Mutant::") {
                Some(mutant) => assert!(
                    mutants.contains(&format!("\n    {mutant},\n")),
                    "{row}: no bug {mutant} is planted"
                ),
                None => assert!(tests.contains(&name), "{row}: no test {name}"),
            }
        }
    }
    assert!(count > 90, "only {count} names were found");
}

/// For each planted bug in a row, a test in the same row must call the function that catches the bug.
#[test]
fn each_bug_in_the_evidence_table_is_caught_by_a_test_in_the_same_row() {
    let (own, mutants) = (texts("tests/it"), read("tests/it/mutants.rs"));
    let evidence = read("EVIDENCE.md");
    let (_, mistakes) =
        evidence.split_once("## Common implementation mistakes").expect("the last table");
    let mut count = 0;
    for (row, shown) in rows(mistakes) {
        let (tests, bugs): (Vec<_>, Vec<_>) =
            quoted(shown).partition(|name| !name.starts_with("Mutant::"));
        assert!(!bugs.is_empty(), "{row}: no bug is planted");
        for bug in bugs {
            count += 1;
            let catcher = catcher(&mutants, &bug["Mutant::".len()..]).expect("a catcher");
            let catches = |test: &&str| body(&own, test).contains(&format!("{catcher}("));
            assert!(tests.iter().any(catches), "{row}: {bug} is caught by {catcher} elsewhere");
        }
    }
    assert!(count > 20, "only {count} bugs were found");
}

/// A common complaint about Raft libraries is "Too much to write before anything runs". openraft's equivalent example
/// has about 1,640 lines.
#[test]
fn readme_example_is_at_most_30_lines() {
    let readme = read("README.md");
    let example = readme.split("```").find(|it| it.starts_with("rust")).expect("an example");
    let lines = example.lines().skip(1).count();
    assert!(example.contains("fn main()") && lines <= 30, "{lines} lines");
}
