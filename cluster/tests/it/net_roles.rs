//! Tests the roles that servers grant to certificates.

use std::assert_matches;

use cluster::call::{CallError, Caller};
use cluster::net::{Remote, RosterChange, RosterError, Server, StartError, Tls};
use cluster::{Access, NoAnswerKind};
use testkit::Authority;

use crate::net::{LONG, ask, doors, first_of, orders};
use crate::net_tls::LoadTls;
use crate::scribe::{Answer, Ask, Config, Scribe, n};

fn certificate(authority: &Authority, name: &str) -> Tls {
    authority.sign(name, name, 4000);
    authority.tls(name)
}

#[test]
fn request_without_its_role_fails_without_effect_and_names_the_role() {
    let (authority, (builder, nodes)) = (Authority::new(), first_of(1));
    let builder = builder
        .grant("ann", Access::Read)
        .grant("Bob", Access::Write)
        .grant("bob", Access::Read)
        .grant("ops", Access::Admin);
    let server = builder.tls(certificate(&authority, "n1.orders")).start().unwrap();
    for (name, role) in [
        ("eve", None),
        ("n1.others", None),
        ("ann", Some(Access::Read)),
        ("bob", Some(Access::Write)),
        ("ops", Some(Access::Admin)),
        ("n1.orders", Some(Access::Admin)),
    ] {
        let builder = Remote::<Scribe>::builder(orders(), nodes.clone());
        let port = builder.tls(certificate(&authority, name)).connect().unwrap();
        let caller = Caller::over(port.clone());
        for (request, needed) in [
            (Ask::Heard, Access::Admin),
            (Ask::Append(1), Access::Write),
            (Ask::Count, Access::Read),
        ] {
            match caller.ask(request.clone(), LONG).wait() {
                Err(CallError::Unavailable { obstacles, .. }) if role < Some(needed) => {
                    assert_eq!(obstacles.missing_role(), Some(needed));
                    assert!(obstacles.to_string().contains(&format!("role `{needed}`")));
                    assert_eq!(ask(&*port, 1, request).unwrap_err().kind(), NoAnswerKind::Denied);
                }
                result => assert!(result.is_ok() && role >= Some(needed), "{name}: {result:?}"),
            }
        }
        match port.change_roster(&RosterChange::Move(n(1), nodes[0].1.into()), LONG) {
            Err(RosterError::Refused(why)) if role < Some(Access::Admin) => {
                assert!(why.contains("`admin`"));
            }
            result => assert_eq!((result, role), (Ok(()), Some(Access::Admin))),
        }
    }
    assert_eq!(server.ask(Ask::Count, LONG), Ok(Answer::Count(3)));
}

#[test]
fn joining_needs_the_certificate_of_the_new_node() {
    let authority = Authority::new();
    let builder = first_of(1).0.grant("bob", Access::Write);
    let first = builder.tls(certificate(&authority, "n1.orders")).start().unwrap();
    let join = |name| {
        let (mut listeners, nodes) = doors(1);
        let builder = Server::<Scribe>::builder(orders(), n(2), Config::default());
        builder
            .node(n(2), nodes[0].1)
            .listener(listeners.remove(0))
            .join(first.addr())
            .tls(certificate(&authority, name))
            .start()
    };
    assert!(join("bob").unwrap_err().to_string().contains("lacks the role `admin`"));
    let second = join("n2.orders").unwrap();
    assert_eq!(ask(&*second.port().unwrap(), 1, Ask::Heard), Ok(Answer::Heard(Vec::new())));

    // `members forget` may run on the leaving machine, and connects again after the change.
    let connect = || {
        let builder = Remote::<Scribe>::builder(orders(), [(n(1), first.addr())]);
        builder.tls(certificate(&authority, "n2.orders")).connect().unwrap()
    };
    connect().change_roster(&RosterChange::Forget(n(2)), LONG).unwrap();
    assert_eq!(ask(&*connect(), 1, Ask::Heard), Ok(Answer::Heard(Vec::new())));
}

#[test]
fn discovery_refuses_a_server_without_a_node_certificate() {
    let authority = Authority::new();
    let server = first_of(1).0.tls(certificate(&authority, "bob")).start().unwrap();
    let builder = Remote::<Scribe>::builder_for("orders", &server.addr().to_string()).unwrap();
    let error =
        builder.tls(certificate(&authority, "ann")).discovery_timeout(LONG).connect().unwrap_err();
    assert!(error.to_string().contains("n1.orders"), "{error}");
}

#[test]
fn role_needs_tls_and_a_valid_name() {
    let tls = certificate(&Authority::new(), "n1.orders");
    for builder in [
        first_of(1).0.grant("ann", Access::Read),
        first_of(1).0.tls(tls).grant("CN=ann", Access::Read),
    ] {
        assert_matches!(builder.start(), Err(StartError::Invalid(it)) if it.field == "role");
    }
}
