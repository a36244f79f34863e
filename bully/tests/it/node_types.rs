//! Tests that all node types describe themselves to a runtime in the same way.

use bully::{
    Bully, Config, Elector, Error, Reconfigurable, ReconfigurableConfig, Request, Response,
};
use cluster::testing::Machine;
use cluster::{DISK_REPLACED, Effects, Members, Node, Redirect};

use crate::solo::{START, now};
use crate::support::{millis, n};

fn check<N: Node<Request: From<Request> + PartialEq, Response: From<Response>>>(
    wrap: impl Fn(Config) -> N::Config,
) {
    let (members, config) = (Members::first(3).unwrap(), Config::default);
    let settings = |config| N::settings(&wrap(config), &members);
    assert_eq!(settings(config().with_settle(millis(1))), Bully::settings(&config(), &members));
    for other in
        [Config::textbook(), config().with_timeout(millis(400)), config().with_drift_ppm_max(1)]
    {
        assert_ne!(settings(other), settings(config()));
    }
    for validate in [N::validate, N::validate_changed] {
        assert_eq!(validate(&wrap(config()), &members), Ok(()));
        assert!(validate(&wrap(config().with_heartbeat(millis(0))), &members).is_err());
    }
    assert_eq!(N::handover_request().unwrap().0, Request::Resign.into());
    let refusal = Err(Error::NotLeader { leader: Some(n(2)) });
    assert_eq!(N::redirect(&refusal.into()), Some(Redirect { to: Some(n(2)) }));

    let mut machine = Machine::<N>::with_disk(Vec::new());
    machine.boot(&wrap(config()), (n(1), &members), now(START), 1).unwrap();
    let node = machine.node_mut().unwrap();
    assert_eq!(node.problem(), None);
    node.on_disk_replaced(now(START), &mut Effects::new());
    assert!(node.problem().unwrap().contains("{n2, n3}"));
    assert!(node.gauges().contains(&(DISK_REPLACED, 1)));
}

#[test]
fn every_node_type_reports_its_settings_redirects_and_problems() {
    check::<Bully>(|config| config);
    check::<Elector>(|config| config);
    check::<Reconfigurable>(|config| ReconfigurableConfig::new(config, Members::first(3).unwrap()));
}
