//! Tests a client and a server whose requests and responses differ, as they do between releases.

use std::sync::{Arc, mpsc};

use cluster::net::Remote;
use cluster::{
    Boot, CorruptRecords, EffectsOf, Extended, InputOf, InvalidConfig, Members, NoAnswer,
    NoAnswerKind, Node, Now, Port, ReplyTo, Standing, Timestamp,
};
use serde::{Deserialize, Serialize};

use crate::net::{LONG, orders, servers};
use crate::scribe::{Ask, Scribe, n};

/// A request that the server does not know. Its variant index is that of `Ask::Append`.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum Added {
    Remove(u64),
}

/// The first two variants of `Answer`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Known {
    Done,
    Count(u64),
}

/// The client's view of the protocol. No such node ever runs.
enum OtherRelease {}

impl Node for OtherRelease {
    const PATTERN: &'static str = Scribe::PATTERN;

    type Config = ();
    type Request = Extended<Ask, Added>;
    type Response = Known;
    type Message = ();
    type Record = ();
    type Event = ();

    fn validate(_: &(), _: &Members) -> Result<(), InvalidConfig> {
        Ok(())
    }

    fn boot(_: &(), _: Boot<()>, _: &mut EffectsOf<Self>) -> Result<Self, CorruptRecords> {
        unreachable!("clients do not boot nodes")
    }

    fn handle(&mut self, _: Now, _: InputOf<Self>, _: &mut EffectsOf<Self>) {}

    fn deadline(&self) -> Option<Timestamp> {
        match *self {}
    }

    fn standing(&self, _: Now) -> Standing {
        match *self {}
    }
}

#[test]
fn undecodable_requests_and_responses_fail_without_closing_the_connection() {
    let (_servers, nodes) = servers(1);
    let port = Remote::<OtherRelease>::builder(orders(), nodes).connect().expect("it starts");
    let submit = |request| {
        let (sender, outcome) = mpsc::channel();
        port.submit(n(1), request, ReplyTo::new(Arc::new(sender), 0));
        outcome
    };
    let call =
        |request| submit(request).recv_timeout(LONG).expect("an outcome").map_err(NoAnswer::kind);
    // This request is never answered, so it stays pending until the connection closes.
    let pending = submit(Ask::Ignore.into());
    assert_eq!(call(Ask::Append(7).into()), Ok(Known::Done));
    assert_eq!(call(Extended::Extension(Added::Remove(7))), Err(NoAnswerKind::UndecodableRequest));
    assert_eq!(call(Ask::Heard.into()), Err(NoAnswerKind::UndecodableResponse));
    assert_eq!(call(Ask::Count.into()), Ok(Known::Count(1)));
    assert!(pending.try_recv().is_err(), "the connection has closed");
}
