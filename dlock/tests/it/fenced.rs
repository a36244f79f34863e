//! Tests of `FencedResource`.

use dlock::{Fenced, FencedResource, FencingToken};
use raft::{Image, Part, Snapshot};

/// Otherwise a replica restored from a snapshot would accept a stale token.
#[test]
fn snapshot_preserves_the_highest_token() {
    let (old, new) = (FencingToken::new(7), FencingToken::new(8));
    let mut machine = vec![FencedResource::new(100), FencedResource::default()];
    *machine[0].access(new).expect("the first") += 10;
    let (mut image, mut bytes) = (Image::take(&machine), Vec::new());
    while let Part::Bytes(more) = image.read(4) {
        bytes.extend(more);
    }
    let mut restored: Vec<FencedResource<i32>> = Vec::new();
    Image::restore(&mut restored, &bytes).expect("a valid snapshot");
    assert_eq!(restored, machine);
    assert_eq!(restored[0].access(old), Err(Fenced { offered: old, newest: new }));
}
