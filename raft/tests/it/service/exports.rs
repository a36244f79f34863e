//! The snapshots that a node sends to a follower, in virtual time.

use std::time::Duration;

use cluster::{Boot, Effect, Effects, Extended, Input, Members, Node, Now, Timestamp, WallTime};
use raft::sqlite::Sqlite;
use raft::{Chunk, Config, Service, Term};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::machine::Sql;
use crate::manual_cluster::n;

/// The wire format of the messages that transfer a snapshot, whose own type is opaque.
#[derive(Debug, Serialize, Deserialize)]
enum Transfer {
    Fetch { id: u64, offset: u64 },
    Part { id: u64, term: Term, offset: u64, chunk: Chunk },
    Gone { id: u64 },
}

fn convert<T: DeserializeOwned>(message: &impl Serialize) -> Option<T> {
    postcard::from_bytes(&postcard::to_vec(message).unwrap()).ok()
}

#[test]
fn delayed_fetch_of_an_earlier_download_does_not_close_the_current_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("state.db");
    let config =
        Config::durable(move |_| Sqlite::open(&path, Sql::default())).with_chunk_bytes(1_024);
    let (mut now, mut out) =
        (Now { monotonic: Timestamp::ZERO, wall: WallTime::from_nanos(0) }, Effects::new());
    let members = Members::first(3).unwrap();
    let boot = Boot { id: n(1), members, now, seed: 1, records: Vec::new() };
    let mut node = Service::boot(&config, boot, &mut out).unwrap();
    // Returns the end of the requested part, or `None` if the snapshot is gone.
    let mut fetch = |id, offset| {
        let body = Extended::Extension(convert(&Transfer::Fetch { id, offset }).unwrap());
        node.handle(now, Input::Message { from: n(2), body }, &mut out);
        let reply = (0..1_000).find_map(|_| {
            now.monotonic += Duration::from_millis(1);
            node.flush(now, &mut out);
            out.drain().find_map(|effect| match effect {
                Effect::Send { message: Extended::Extension(message), .. } => convert(&message),
                _ => None,
            })
        });
        match reply {
            Some(Transfer::Part { offset, chunk, .. }) => Some(offset + chunk.len() as u64),
            Some(Transfer::Gone { .. }) => None,
            other => panic!("expected a reply, got {other:?}"),
        }
    };
    let [.., mut offset] = [1, 2, 3].map(|id| fetch(id, 0).expect("a new id opens a snapshot"));
    for earlier in [1, 2] {
        let delayed = fetch(earlier, 0);
        offset = fetch(3, offset).expect("the current snapshot stays open");
        assert_eq!(delayed, None);
    }
}
