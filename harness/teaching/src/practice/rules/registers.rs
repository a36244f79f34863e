//! The rules of a register that three nodes replicate.

use std::time::Duration;

use super::client::{BACKOFF, Client, NODES};
use super::script::{Checked, Rule, Script};

/// A duration a little below the mean latency of a message. Its multiples interrupt a write in each of its phases.
const HOP: Duration = Duration::from_micros(400);

pub(crate) const RULES: &[Rule] = &[
    rule("Any majority serves the latest write, even if one of its nodes missed it.", |script| {
        let mut client = Client::new(script);
        for lagging in NODES {
            let majority = client.isolate(lagging);
            client.retry(&majority, Client::write)?;
            let server = client.retry(&majority, Client::write)?;
            let mut majority = client.isolate(server);
            majority.sort_by_key(|&node| node != lagging);
            client.retry(&majority, Client::read)?;
        }
        Ok(())
    }),
    rule("A node that was cut off neither hides nor undoes a write.", |script| {
        let mut client = Client::new(script);
        let former = client.retry(&NODES, Client::write)?;
        let majority = client.isolate(former);
        let mut server = client.retry(&majority, Client::write)?;
        // A deposed leader may log these reads at the index at which the majority logged its write.
        for _ in 0..3 {
            client.read(former)?;
        }
        // Each change of the majority gives the former server a chance to serve again.
        for _ in 0..4 {
            client.script.heal();
            client.script.wait(BACKOFF);
            let majority = client.isolate(server);
            server = client.retry(&majority, Client::read)?;
        }
        Ok(())
    }),
    rule("An acknowledged write survives a crash of all nodes.", |script| {
        let mut client = Client::new(script);
        client.retry(&NODES, Client::write)?;
        NODES.into_iter().for_each(|node| client.script.crash(node));
        NODES.into_iter().for_each(|node| client.script.restart(node));
        client.retry(&NODES, Client::read).map(drop)
    }),
    rule(
        "Once a read has returned an unfinished write, no read returns an older value.",
        |script| {
            let mut client = Client::new(script);
            for step in 1..=6 {
                client.script.heal();
                let writer = client.retry(&NODES, Client::write)?;
                client.begin_write(writer);
                client.script.wait(step * HOP);
                let others = client.isolate(writer);
                client.script.wait(10 * HOP);
                for excluded in [others[0], writer] {
                    let majority = client.isolate(excluded);
                    client.retry(&majority, Client::read)?;
                }
            }
            Ok(())
        },
    ),
];

pub(super) const fn rule(statement: &'static str, script: fn(&mut Script) -> Checked) -> Rule {
    Rule { statement, nodes: NODES.len(), script }
}
