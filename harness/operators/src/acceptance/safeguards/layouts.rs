//! "Abort a layout change"

use anyhow::{Context, ensure};
use platform::thread::sleep;

use super::{AGE, Outcome, Tester};
use crate::acceptance::{row, same};
use crate::clients;

/// Moves data to a node that has died. The change must wait for that node, also if it is repeated, and an abort must do without it.
pub(super) fn check_abort(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let shares = |table: &str| {
        let share = |&(id, _)| Ok(row(table, &format!("n{id}"))?.join(" "));
        members.iter().map(share).collect::<Outcome<Vec<_>>>()
    };
    let before = shares(&tester.expect("layout", 0, &[])?)?;
    let (id, host) = tester.join_through(members[0].1);
    tester.await_ready(host)?;
    // A change begins only if the others know that the node has finished its start.
    sleep(AGE);
    tester.kill(host);
    let change = site.begin(0, &format!("layout {}", site.member_ids()));
    tester
        .eventually(|| tester.expect("layout", 0, &["will hold"]))
        .with_context(|| change.output())?;
    let repeated = site.begin(0, &format!("layout {}", site.member_ids()));
    tester.expect(&format!("layout {}=150", site.member_ids()), 1, &["in progress"])?;
    let forget = format!("members forget {id} --timeout 2s");
    ensure!(!site.run(0, &forget).is_success(), "a node of the next layout is forgotten");
    for change in [&change, &repeated] {
        ensure!(change.exit().is_none(), "the change ends without n{id}: {}", change.output());
    }
    same("the layout after the abort", shares(&tester.expect("layout --abort", 0, &[])?)?, before)?;
    for change in [&change, &repeated] {
        ensure!(!site.finish(change).is_success(), "an aborted change reports success");
    }
    tester.eventually(|| tester.expect(&forget, 0, &[]))?;
    site.state().members.remove(&id);
    clients::probe(&site).map_err(anyhow::Error::msg)
}

/// Stops nodes until some keys have no quorum, and then removes them. The change may fail or wait, but must name these nodes.
pub(super) fn check_stopped(tester: &mut Tester) -> Outcome {
    let (site, copies) = (tester.site.clone(), tester.site.members_min());
    let members = tester.found(copies + copies / 2 + 1)?;
    let (running, stopped) = members.split_at(copies);
    tester.stop_all(stopped);
    sleep(AGE);
    let ids = Vec::from_iter(running.iter().map(|it| it.0.to_string()));
    let change = site.begin(0, &format!("layout {}", ids.join(",")));
    let result = tester.eventually(|| {
        let output = change.output();
        let named = String::from_iter(output.lines().filter(|it| it.contains("not reply")));
        let is_named = |&(id, _): &(_, _)| named.contains(&format!("n{id}"));
        ensure!(stopped.iter().all(is_named) && !running.iter().any(is_named), "{output}");
        Ok(())
    });
    change.kill();
    result
}
