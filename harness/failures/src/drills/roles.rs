//! A drill in which clients with different roles send requests while nodes stop and restart.

use std::path::Path;
use std::time::Duration;

use cluster::call::{CallError, Caller};
use cluster::net::{ClusterId, Remote, Server};
use cluster::{Access, NodeId};
use dlock::{AttemptId, LockNode};
use quorum::Replica;
use raft::Raft;

use super::certificates::issue;
use super::credentials::load;
use super::machines::{CLUSTER, Machines, id, text, wait};
use super::members::{Stored, TIMEOUT};
use super::store::Outcome;
use super::{Drill, ENFORCE_ROLES, Setup};
use crate::implementation::World;
use crate::implementations::raft::{Command, Query, Registers};

/// The names in the clients' certificates. The first client has no role.
const CLIENTS: [&str; 4] = ["guest", "dashboard", "billing", "ops"];
const ROLES: [(&str, Access); 3] =
    [(CLIENTS[1], Access::Read), (CLIENTS[2], Access::Write), (CLIENTS[3], Access::Admin)];
/// The key of the requests that must be refused. No permitted request writes this key.
const REFUSED_KEY: u32 = 0;

pub(super) fn drills() -> [Drill; 3] {
    [of::<Raft<Registers>>(), of::<LockNode>(), of::<Replica>()]
}

fn of<N: Restricted>() -> Drill {
    Drill { world: World::Net, ..Drill::on_servers::<N>(ENFORCE_ROLES, enforce::<N>) }
}

/// A pattern that has a request for each role.
trait Restricted: Stored {
    /// Returns a request that needs `role` and may be repeated. Reads and writes access `key`.
    fn request(role: Access, key: u32) -> Self::Request;
    fn is_success(response: &Self::Response) -> bool;
}

impl Restricted for Raft<Registers> {
    fn request(role: Access, key: u32) -> Self::Request {
        match role {
            Access::Read => raft::Request::Read(Query::Value(key)),
            Access::Write => raft::Request::Write(Command { key, value: 1 }),
            _ => raft::Request::Transfer { to: None },
        }
    }

    fn is_success(response: &Self::Response) -> bool {
        response.is_ok()
    }
}

impl Restricted for LockNode {
    fn request(role: Access, key: u32) -> Self::Request {
        let resource = key.to_string().into();
        match role {
            Access::Read => dlock::Request::IsLocked { resource },
            Access::Write => dlock::Request::TryAcquire {
                resource,
                owner: "drill".into(),
                attempt: AttemptId::new(key.into()),
                ttl: Some(Duration::from_secs(3_600)),
            },
            _ => dlock::Request::HandOver,
        }
    }

    fn is_success(response: &Self::Response) -> bool {
        response.is_ok()
    }
}

impl Restricted for Replica {
    fn request(role: Access, key: u32) -> Self::Request {
        match role {
            Access::Read => quorum::Request::get(key.to_string()),
            Access::Write => quorum::Request::put(key.to_string(), "value"),
            _ => quorum::Request::layout(Some((0..3).map(id).collect())),
        }
    }

    fn is_success(response: &Self::Response) -> bool {
        response.is_ok()
    }
}

/// A client that lives for the whole drill, and so must reconnect to each restarted node.
struct Client<N: Restricted> {
    name: &'static str,
    role: Option<Access>,
    caller: Caller<N>,
}

impl<N: Restricted> Client<N> {
    fn connect(
        machines: &Machines<'_, N>,
        certificates: &Path,
        name: &'static str,
    ) -> Outcome<Self> {
        let cluster = ClusterId::new(CLUSTER).map_err(text)?;
        let tls = load(certificates, name).map_err(text)?;
        let remote = Remote::<N>::builder(cluster, machines.nodes()).tls(tls).connect();
        let role = ROLES.iter().find(|(granted, _)| *granted == name).map(|&(_, role)| role);
        Ok(Self { name, role, caller: Caller::over(remote.map_err(text)?) })
    }

    /// Checks that one of `nodes` serves a request that needs `role`, and that no node refuses it before.
    fn check_served(&self, nodes: &[NodeId], role: Access, key: u32) -> Outcome {
        let name = self.name;
        let attempt =
            |&node: &NodeId| match self.caller.call(node, N::request(role, key), TIMEOUT).wait() {
                Ok(response) => N::is_success(&response).then_some(Ok(())),
                Err(error) => {
                    missing_role(&error).map(|_| Err(format!("{node} refused {name}: {error}")))
                }
            };
        wait(&format!("the {role} request of {name}"), || nodes.iter().find_map(attempt))?
    }

    /// Checks that `node` refuses a request that needs `role`, with an error that names the role.
    fn check_refused(&self, node: NodeId, role: Access) -> Outcome {
        let request = format!("the {role} request of {}", self.name);
        let error = wait(&format!("{node} to refuse {request}"), || {
            match self.caller.call(node, N::request(role, REFUSED_KEY), TIMEOUT).wait() {
                Ok(_) => Some(Err(format!("{node} accepted {request}"))),
                Err(error) => missing_role(&error).map(|_| Ok(error)),
            }
        })??;
        match error.to_string().contains(&format!("role `{role}`")) {
            true => Ok(()),
            false => Err(format!("{node} refused {request} without naming its role: {error}")),
        }
    }
}

fn missing_role(error: &CallError) -> Option<Access> {
    let CallError::Unavailable { obstacles, .. } = error else { return None };
    obstacles.missing_role()
}

/// Sends a request for each role from each client, and checks the stored keys. `written` collects the keys of the
/// acknowledged writes.
fn check_clients<N: Restricted>(
    machines: &Machines<'_, N>,
    clients: &[Client<N>],
    written: &mut Vec<u32>,
) -> Outcome {
    let running = (0..3).filter(|&node| machines.servers[node].is_some());
    let nodes = Vec::from_iter(running.clone().map(id));
    // The refusals come last, so that they also reach the leader that the permitted requests have waited for.
    for client in clients.iter().rev() {
        for (_, role) in ROLES {
            if client.role < Some(role) {
                nodes.iter().try_for_each(|&node| client.check_refused(node, role))?;
                continue;
            }
            let key = written.last().unwrap_or(&REFUSED_KEY) + 1;
            client.check_served(&nodes, role, key)?;
            written.extend((role == Access::Write).then_some(key));
        }
    }
    for node in running {
        machines.verify(node, written)?;
        if wait("a read", || N::is_written(machines.servers[node].as_ref()?, REFUSED_KEY))? {
            return Err("a refused write has taken effect".to_owned());
        }
    }
    Ok(())
}

/// The leader stops and returns twice, and then all nodes restart. Without leaders, a different node stops each time.
fn enforce<N: Restricted>(setup: &Setup) -> Outcome {
    let root = tempfile::tempdir().map_err(text)?;
    let certificates = root.path().join("certificates");
    issue(&certificates, &CLIENTS).map_err(text)?;
    let setup = Setup { certificates: Some(certificates.clone()), roles: &ROLES, ..setup.clone() };
    let mut machines = Machines::<N>::found(&setup)?;
    let clients = CLIENTS.into_iter().map(|name| Client::connect(&machines, &certificates, name));
    let clients = clients.collect::<Outcome<Vec<_>>>()?;
    let mut written = Vec::new();
    let mut check = |machines: &Machines<'_, N>, stage: &str| {
        check_clients(machines, &clients, &mut written).map_err(|it| format!("{stage}: {it}"))
    };
    check(&machines, "before any fault")?;
    for round in 0..2 {
        let leads = |server: &Option<Server<N>>| server.iter().any(|it| it.state().leads());
        let node = machines.servers.iter().position(leads).unwrap_or(round);
        machines.stop(node);
        check(&machines, &format!("while {} is down", id(node)))?;
        machines.start(node)?;
        check(&machines, &format!("after {} has restarted", id(node)))?;
    }
    (0..3).for_each(|node| machines.stop(node));
    (0..3).try_for_each(|node| machines.start(node))?;
    check(&machines, "after all nodes have restarted")
}
