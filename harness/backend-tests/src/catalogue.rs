//! The backends under test, and their claims.

use std::sync::Arc;

use engines::{Etcd, Kubernetes, Postgres, Program, Redis};
use failures::checkers::guarantee::Guarantee::{
    self, Availability, DeadlockFreedom, FencedMutualExclusion, LeaseExclusion, Linearizability,
    MutualExclusion,
};
use failures::implementation::{Implementation, NoStart, World};

use crate::deployment::Deployment;
use crate::engine::{Start, directory, discovered, etcd, native, standby};
use crate::network::CLIENTS;

/// The guarantees that the runs check. Each backend claims a prefix of this list.
const JUDGED: &[Guarantee] = &[
    Availability,
    DeadlockFreedom,
    LeaseExclusion,
    FencedMutualExclusion,
    Linearizability,
    MutualExclusion,
];

/// The servers of an engine, and the way in which they replicate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Topology {
    Serverless,
    AsynchronousStandby,
    /// An asynchronous standby that the engine promotes and announces by itself.
    DiscoveredStandby,
    SynchronousStandby,
    Majority,
    /// A majority behind a server that keeps sending some requests to an unresponsive member.
    ProxiedMajority,
}

impl Topology {
    pub(crate) fn has_standby(self) -> bool {
        self.is_asynchronous() || self == Self::SynchronousStandby
    }

    pub(crate) fn is_asynchronous(self) -> bool {
        matches!(self, Self::AsynchronousStandby | Self::DiscoveredStandby)
    }

    /// Returns the guarantees that are claimed and those that are not, for a run with or without a failover.
    pub(crate) fn claims(self, fails_over: bool) -> (&'static [Guarantee], &'static [Guarantee]) {
        let first_unclaimed = match self {
            _ if fails_over && self.is_asynchronous() => LeaseExclusion,
            // A deposed primary cannot commit, but it still answers inspections.
            Self::SynchronousStandby if fails_over => Linearizability,
            // A paused client cannot notice that its lease has ended.
            _ => MutualExclusion,
        };
        JUDGED.split_at(JUDGED.iter().take_while(|&&it| it != first_unclaimed).count())
    }
}

/// A backend of [`dlock::connect`], with one setup of its engine.
#[derive(Clone, Copy, Debug)]
pub struct Backend {
    /// The name on the command line.
    pub name: &'static str,
    pub(crate) url: &'static str,
    pub(crate) feature: &'static str,
    pub(crate) setup: &'static str,
    pub(crate) topology: Topology,
    servers: usize,
    programs: &'static [Program],
    start: Start,
}

const POSTGRES: Backend = Backend {
    name: "dlock-postgres",
    url: "postgres://",
    feature: "`postgres`",
    setup: "a synchronous standby",
    topology: Topology::SynchronousStandby,
    servers: 2,
    programs: Postgres::PROGRAMS,
    start: |relays| standby::postgres(relays, standby::Setup::Synchronous),
};

const SENTINEL: Backend = Backend {
    name: "dlock-redis-sentinel",
    url: "redis+sentinel://",
    feature: "`redis`",
    setup: "a replica, three Sentinels",
    topology: Topology::DiscoveredStandby,
    servers: 2,
    programs: Redis::PROGRAMS,
    start: discovered::sentinel,
};

/// The first seven backends.
#[deprecated(note = "use `BACKENDS`, which is complete")]
pub const ALL: [Backend; 7] = *BACKENDS.first_chunk().expect("the list only grows");

/// All backends, in the order in which reports list them.
pub const BACKENDS: &[Backend] = &[
    Backend {
        name: "dlock-file",
        url: "file:",
        feature: "built in",
        setup: "one machine, no server",
        topology: Topology::Serverless,
        servers: 0,
        programs: &[],
        start: directory::start,
    },
    POSTGRES,
    Backend {
        name: "dlock-postgres-async",
        setup: "an asynchronous standby",
        topology: Topology::AsynchronousStandby,
        start: |relays| standby::postgres(relays, standby::Setup::Asynchronous),
        ..POSTGRES
    },
    Backend {
        name: "dlock-redis",
        url: "redis://",
        feature: "`redis`",
        setup: "a replica, `appendfsync always`",
        topology: Topology::AsynchronousStandby,
        servers: 2,
        programs: Redis::PROGRAMS,
        start: standby::redis,
    },
    Backend {
        name: "dlock-etcd",
        url: "etcd://",
        feature: "`etcd`",
        setup: "three members",
        topology: Topology::Majority,
        servers: etcd::MEMBERS,
        programs: Etcd::PROGRAMS,
        start: etcd::start,
    },
    Backend {
        name: "dlock-kubernetes",
        url: "kubernetes:",
        feature: "`kubernetes`",
        setup: "an API server on three etcd members",
        topology: Topology::ProxiedMajority,
        servers: etcd::MEMBERS + 1,
        programs: Kubernetes::PROGRAMS,
        start: etcd::start_kubernetes,
    },
    Backend {
        name: "dlock-cluster",
        url: "dlock://",
        feature: "`net`",
        setup: "three nodes",
        topology: Topology::Majority,
        servers: native::NODES,
        programs: &[],
        start: native::start,
    },
    Backend {
        name: "dlock-pgbouncer",
        setup: "PgBouncer, a synchronous standby",
        programs: Postgres::WITH_PGBOUNCER,
        start: |relays| standby::postgres(relays, standby::Setup::Pooled),
        ..POSTGRES
    },
    SENTINEL,
    Backend {
        name: "dlock-redis-cluster",
        url: "redis+cluster://",
        setup: "three primaries, a replica",
        start: discovered::cluster,
        ..SENTINEL
    },
];

impl Backend {
    /// Checks that the engine is installed.
    ///
    /// # Errors
    /// The error names the command that installs the missing program.
    pub fn check_installed(&self) -> engines::Result<()> {
        self.programs.iter().try_for_each(|program| program.find().map(drop))
    }

    /// Returns the implementation, which claims the guarantees that survive a failover. Run it with
    /// [`judge`](crate::judge).
    pub fn implementation(&self) -> Implementation {
        let (claims, disclaims) = self.topology.claims(true);
        let (engine, nodes) = (self.start, CLIENTS + self.servers);
        Implementation {
            name: self.name,
            summary: self.setup,
            claims,
            disclaims,
            worlds: &[World::Net],
            nodes,
            start: Arc::new(move |setting| {
                match Deployment::start(engine, nodes, setting.sim.seed) {
                    Ok(deployment) => Ok(Box::new(deployment)),
                    Err(error) => Err(NoStart::Unborn(format!("{error:#}"))),
                }
            }),
            serve: None,
            ..failures::implementations::dlock::dlock()
        }
    }
}
