//! Measures the throughput of many groups that share three threads.
//!
//! One client thread keeps 1024 commands of 256 bytes in flight. Storage is in memory, and the state machine discards
//! the commands.
//!
//! - `one`: the nodes of [`Client::builder`], as the baseline.
//! - `1`, `16`, `256`: [`Groups`] with that number of groups, which receive commands round-robin.
//! - `1 beside 999`: one group receives all commands while 999 others are idle.

use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use raft::groups::{GroupId, Groups};
use raft::{Call, Client, Config, Handle, Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

const OUTSTANDING: usize = 1024;

/// A state machine that discards every command.
#[derive(Clone, Serialize, Deserialize)]
struct Drain;

impl StateMachine for Drain {
    type Command = Arc<[u8]>;
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, command: &Arc<[u8]>) {
        black_box(command);
    }

    fn query(&self, (): &()) {}

    fn size_of(command: &Arc<[u8]>) -> usize {
        command.len()
    }
}

/// Submits `count` commands to `handles` round-robin, and returns the elapsed time.
fn pump(handles: &[Handle<Drain>], count: u64) -> Duration {
    let command: Arc<[u8]> = vec![7; 256].into();
    let mut under_way: VecDeque<Call<()>> = VecDeque::with_capacity(OUTSTANDING);
    let begun = Instant::now();
    for handle in handles.iter().cycle().take(count as usize) {
        if under_way.len() == OUTSTANDING {
            let oldest = under_way.pop_front().expect("non-empty");
            oldest.wait().expect("call succeeds");
        }
        under_way.push_back(handle.write_sessionless(Arc::clone(&command)));
    }
    for call in under_way {
        call.wait().expect("call succeeds");
    }
    begun.elapsed()
}

fn start(groups: u32) -> Groups<Drain> {
    let groups = Groups::builder(Drain).groups(GroupId::first(groups));
    groups.start().expect("valid")
}

/// Returns handles to the first `count` groups, after each has elected a leader.
fn handles(groups: &Groups<Drain>, count: usize) -> Vec<Handle<Drain>> {
    let handles = groups.ids().map(|id| groups.handle(id).expect("present"));
    let handles: Vec<_> = handles.take(count).collect();
    pump(&handles, 4 * handles.len() as u64);
    handles
}

fn throughput(criterion: &mut Criterion) {
    let mut bench = criterion.benchmark_group("groups");
    bench.throughput(Throughput::Elements(1)).sample_size(10);
    let mut measure = |name: &str, handles: &[Handle<Drain>]| {
        bench.bench_function(name, |it| it.iter_custom(|count| pump(handles, count)));
    };
    {
        let (client, _nodes) = Client::builder("one", Config::new(Drain)).start(3).expect("valid");
        let handle = [Handle::clone(&client)];
        pump(&handle, 4);
        measure("one", &handle);
    }
    for count in [1, 16, 256] {
        let groups = start(count);
        measure(&count.to_string(), &handles(&groups, count as usize));
    }
    let groups = start(1000);
    measure("1 beside 999", &handles(&groups, 1));
}

criterion_group!(benches, throughput);
criterion_main!(benches);
