//! Tests of `Candidate::builder`.

use bully::{Candidate, Config};
use testkit::LONG;

#[test]
fn tokens_increase_across_restarts_in_a_directory() {
    let root = tempfile::tempdir().unwrap();
    let tokens = [(); 2].map(|()| {
        let builder = Candidate::builder("workers", Config::default()).directory(root.path());
        let (candidate, _nodes) = builder.start(3).unwrap();
        candidate.campaign().wait_for(LONG).expect("the candidate wins").unwrap().token()
    });
    assert!(tokens[0] < tokens[1], "{tokens:?}");
}
