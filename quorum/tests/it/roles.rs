//! The role that each request needs.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{Access, Node, NodeId};
use quorum::{Context, Level, Replica, Request};

#[test]
fn each_request_needs_its_documented_role() {
    let nodes = || Some(vec![NodeId::new(1)]);
    let preview = Request::Layout { change: nodes(), weights: BTreeMap::new(), is_preview: true };
    for (request, role) in [
        (Request::get("sky"), Access::Read),
        (Request::get("sky").at(Level::Quorum), Access::Read),
        (Request::List { prefix: "s".into(), after: None, max: 1 }, Access::Read),
        (Request::Status, Access::Read),
        (Request::Usage, Access::Read),
        (Request::layout(None), Access::Read),
        (preview, Access::Read),
        (Request::put("sky", "blue"), Access::Write),
        (Request::put("sky", "blue").expiring(Duration::from_secs(1)), Access::Write),
        (Request::delete("sky"), Access::Write),
        (Request::replace("sky", "blue", Context::default()), Access::Write),
        (Request::layout(nodes()), Access::Admin),
        (Request::layout(Some(Vec::new())), Access::Admin),
    ] {
        assert_eq!(Replica::access(&request), role, "{request:?}");
    }
}
