//! Checks that the tests named in `EVIDENCE.md` exist.

use std::path::Path;

#[test]
fn every_test_named_in_the_evidence_exists() {
    let names = include_str!("../../EVIDENCE.md").split('`').skip(1).step_by(2);
    let tests: Vec<_> = names.filter_map(|name| name.rsplit_once("::")).collect();
    assert!(tests.len() > 30, "only {} tests are named", tests.len());
    for (module, test) in tests {
        let path = match module.split_once("::") {
            None if module == "suite" => "client/src/client/suite.rs".to_owned(),
            None => format!("tests/backends/{module}.rs"),
            Some(("bully", module)) => format!("../bully/tests/it/{module}.rs"),
            Some((folder, module)) => format!("tests/{folder}/{module}.rs"),
        };
        let source = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(&path));
        assert!(source.expect(&path).contains(&format!("fn {test}(")), "{path} has no test {test}");
    }
}
