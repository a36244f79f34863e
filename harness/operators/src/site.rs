//! The machines, the service manager that runs a node on each, and the operator's terminal.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster::Rng;
use cluster::net::{NetNode, Remote, RemoteBuilder, Tls, TlsError};
use machines::{Exit, Machine, Process, Tree, World};
use platform::sync::lock;

use crate::ledger::Ledger;
use crate::plan::{Plan, Rarity};
use crate::program::Program;
use crate::telemetry::{Metrics, Recorders};
use crate::{certificates, datacentres};

pub(crate) const CLUSTER: &str = "maps";
/// The data directory of every node.
pub(crate) const DATA: &str = "/maps";
pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The interval at which the operator and the service manager look at processes.
pub(crate) const GLANCE: Duration = Duration::from_millis(250);
/// The timeout of the applications' calls.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Ends the arguments of a node, and precedes one of the site's options that this node lacks.
pub(crate) const WITHOUT: &str = " # without ";
const METRICS_PORT: u16 = 9001;
/// The delay before the service manager restarts a node, as in the manual's systemd unit.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// The time after which the operator kills a command or a stopping node.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// A node id.
pub(crate) type Id = u32;
/// The number of a machine. The machine 0 runs the clients and the operator's commands.
pub(crate) type HostId = usize;

pub(crate) struct Host {
    pub(crate) machine: Machine,
    pub(crate) port: u16,
    /// The arguments of `run` that name the node and its peers, as last configured.
    pub(crate) line: String,
    /// The arguments that the operator meant to configure.
    pub(crate) right_line: String,
    pub(crate) earlier_lines: Vec<String>,
    /// Whether the service manager keeps the node running.
    pub(crate) is_enabled: bool,
    /// Whether the operator has given the machine up, because it is switched off or hangs.
    pub(crate) is_lost: bool,
    /// Whether the machine had left a cluster that was later restored or created again.
    pub(crate) is_outlived: bool,
    /// Whether the machine was lost as the only voter of its cluster.
    pub(crate) was_sole_voter: bool,
    /// Whether another machine has continued with a copy of this machine's directory.
    pub(crate) is_copied: bool,
    /// Whether a check of the disk would find that it must be replaced.
    pub(crate) has_bad_sector: bool,
    pub(crate) process: Option<Process>,
    restart_at: Duration,
    /// The last words of the node, if it exited with an error since the operator last started it.
    pub(crate) refusal: Option<String>,
    /// The node's own directory, while the node runs in another one by mistake.
    pub(crate) set_aside: Option<Tree>,
    /// The last `restore --lineage` command for this machine.
    pub(crate) restore: String,
    /// Earlier contents of the data directory, each with its name.
    pub(crate) copies: Vec<(&'static str, Tree)>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) hosts: Vec<Host>,
    /// The cluster that the operator wants.
    pub(crate) members: BTreeMap<Id, HostId>,
    pub(crate) last_id: Id,
    /// The ids of lost nodes that the next new machines receive.
    pub(crate) free_ids: Vec<Id>,
    /// The only initial voter, unless all nodes have founded the cluster.
    pub(crate) founder: Option<Id>,
    /// Whether the cluster has replaced an earlier one without a mistake, so that it cannot continue that cluster.
    pub(crate) is_distinct: bool,
    /// Whether nodes 1 and 3 share a zone, and likewise nodes 2 and 4.
    pub(crate) has_rack: bool,
    /// The addresses that a command or a node itself has given for each node.
    pub(crate) announced: BTreeSet<(Id, String)>,
    /// The entries in the `--nodes` of any node since the current procedure began.
    pub(crate) given: BTreeSet<(Id, String)>,
    /// The ids that may vote without an address, because a restore has mistyped them or the lists omit them.
    pub(crate) unlisted_voters: BTreeSet<Id>,
    /// The nodes that a command has moved.
    pub(crate) moved: BTreeSet<Id>,
    /// Every message with which a node has exited.
    pub(crate) refusals: BTreeSet<String>,
    pub(crate) transcript: Vec<(Duration, String)>,
    /// The value of `COORD_NODES` in the operator's terminal.
    contacts: String,
}

pub(crate) struct Site {
    pub(crate) world: World,
    pub(crate) program: Program,
    pub(crate) options: String,
    uses_names: bool,
    /// Whether `bully` prefers the lowest id.
    has_priorities: bool,
    /// Whether each start and each fault changes a node's wall clock. Sites whose keys expire have correct clocks.
    pub(crate) has_wrong_clocks: bool,
    pub(crate) has_tls: bool,
    pub(crate) rarity: Option<Rarity>,
    /// Whether the applications of `dlock` use `dlock::connect` instead of `Locks`.
    pub(crate) uses_url: bool,
    pub(crate) ledger: Arc<Mutex<Ledger>>,
    recorders: Recorders,
    state: Mutex<State>,
}

/// The exit and the output of a command.
pub(crate) struct Outcome {
    pub(crate) exit: Exit,
    pub(crate) output: String,
}

impl Outcome {
    pub(crate) fn is_success(&self) -> bool {
        self.exit == Exit::Code(0)
    }
}

impl Site {
    pub(crate) fn new(world: &World, plan: &Plan, rng: &mut Rng) -> Self {
        let Plan { program, rarity, .. } = *plan;
        let (options, uses_names) = (program.draw_options(rarity, rng), rng.below(4) == 0);
        let (redis, has_tls) = (program.draw_redis_options(rng), rng.below(8) == 0);
        let options =
            format!("{options}{redis} {}", if has_tls { certificates::ROLES } else { "" });
        let site = Self {
            world: world.clone(),
            program,
            options,
            uses_names,
            has_wrong_clocks: program != Program::Quorum && redis.is_empty() && rng.below(3) == 0,
            has_priorities: program == Program::Bully && rng.below(3) == 0,
            has_tls,
            rarity,
            uses_url: program == Program::Dlock && rng.clone().fork(0).below(3) == 0,
            ledger: Arc::default(),
            recorders: Recorders::default(),
            state: Mutex::default(),
        };
        let terminal = Host::new(world.first_machine());
        site.state().hosts.push(terminal);
        site
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    pub(crate) fn host<T>(&self, host: HostId, access: impl FnOnce(&mut Host) -> T) -> T {
        access(&mut self.state().hosts[host])
    }

    pub(crate) fn machine(&self, host: HostId) -> Machine {
        self.host(host, |it| it.machine.clone())
    }

    pub(crate) fn members(&self) -> BTreeMap<Id, HostId> {
        self.state().members.clone()
    }

    /// Returns the ids of the members as a list.
    pub(crate) fn member_ids(&self) -> String {
        Vec::from_iter(self.members().keys().map(Id::to_string)).join(",")
    }

    /// Returns the number of members below which the operator removes none.
    pub(crate) fn members_min(&self) -> usize {
        match option(&self.options, "--replication") {
            _ if self.has_datacentres() => 2 * datacentres::REPLICAS,
            Some(count) => count.parse().expect("the option is a number"),
            None => 3,
        }
    }

    /// Returns `true` if enough members would remain without `id`.
    pub(crate) fn can_spare(&self, id: Id) -> bool {
        let ids = Vec::from_iter(self.members().into_keys());
        match self.has_datacentres() {
            true => datacentres::neighbours(id, &ids).count() > datacentres::REPLICAS,
            false => ids.len() > self.members_min(),
        }
    }

    pub(crate) fn has_datacentres(&self) -> bool {
        self.options.contains(datacentres::OPTIONS)
    }

    /// Returns the arguments of `run` that give the node `id` and `others` their datacentres, priorities or votes, if any.
    fn per_node_options(&self, id: Id, others: impl Iterator<Item = Id>) -> String {
        let ids = Vec::from_iter(BTreeSet::from_iter(others.chain([id])));
        match self.program {
            Program::Quorum if self.has_datacentres() => {
                datacentres::arguments(&ids, self.state().has_rack)
            }
            Program::Bully if self.has_priorities => format!(" --priorities {}=200", ids[0]),
            Program::Raft => {
                let founder = self.state().founder.filter(|it| ids.contains(it));
                founder.map(|it| format!(" --voters {it}")).unwrap_or_default()
            }
            _ => String::new(),
        }
    }

    /// Returns the machines for which `is_wanted` holds.
    pub(crate) fn hosts(&self, is_wanted: impl Fn(&Host) -> bool) -> Vec<HostId> {
        self.state()
            .hosts
            .iter()
            .enumerate()
            .skip(1)
            .filter(|it| is_wanted(it.1))
            .map(|it| it.0)
            .collect()
    }

    /// Adds a machine with an empty data directory.
    pub(crate) fn new_host(&self) -> HostId {
        let host = Host::new(self.world.add_machine());
        host.machine.put(DATA, Some(&Tree::empty()));
        let hosts = &mut self.state().hosts;
        hosts.push(host);
        hosts.len() - 1
    }

    /// Returns a working machine whose node has left the cluster and has stopped.
    pub(crate) fn retired_host(&self) -> Option<HostId> {
        let members = self.members();
        let idle = self.hosts(|it| !it.line.is_empty() && !it.is_enabled && !it.is_lost);
        idle.into_iter().rfind(|host| members.values().all(|it| it != host))
    }

    /// Prepares a retired machine for another node. It keeps its address and the old copies of its directory.
    pub(crate) fn reinstall(&self, host: HostId) {
        self.note(format_args!("# db-{host} is reinstalled"));
        let machine = self.machine(host);
        machine.power_off();
        machine.power_on();
        self.empty(host);
        self.host(host, |it| {
            let copies = std::mem::take(&mut it.copies);
            *it = Host { port: it.port, copies, ..Host::new(machine) };
        });
    }

    pub(crate) fn address(&self, host: HostId) -> String {
        self.spell_address(host, self.uses_names)
    }

    /// Like [`address`](Self::address), but with the IP address in place of the name, or the reverse.
    pub(crate) fn alias(&self, host: HostId) -> String {
        self.spell_address(host, !self.uses_names)
    }

    fn spell_address(&self, host: HostId, is_name: bool) -> String {
        let prefix = if is_name { "db-" } else { "10.0.0." };
        format!("{prefix}{host}:{}", self.host(host, |it| it.port))
    }

    /// Returns the addresses of the members, except the one on the machine `except`.
    pub(crate) fn contacts(&self, except: HostId) -> String {
        let hosts = self.members().into_values().filter(|&host| host != except);
        Vec::from_iter(hosts.map(|host| self.address(host))).join(",")
    }

    /// Returns the arguments of `run` that list all members.
    pub(crate) fn listing_line(&self, id: Id) -> String {
        self.line_with(id, self.wanted_roster())
    }

    /// Returns the arguments of `run` that list `nodes`.
    pub(crate) fn line_with(&self, id: Id, nodes: BTreeMap<Id, String>) -> String {
        let per_node_options = self.per_node_options(id, nodes.keys().copied());
        listing(id, nodes) + &per_node_options
    }

    /// Returns `true` if a majority of the members has the same `--nodes` as the arguments `line`.
    pub(crate) fn is_common_list(&self, line: &str) -> bool {
        let members = self.members();
        let agrees = |&&host: &&HostId| {
            self.host(host, |it| option(&it.right_line, "--nodes") == option(line, "--nodes"))
        };
        2 * members.values().filter(agrees).count() > members.len()
    }

    pub(crate) fn wanted_roster(&self) -> BTreeMap<Id, String> {
        self.members().into_iter().map(|(id, host)| (id, self.address(host))).collect()
    }

    /// Returns the arguments of `run` with which a node joins.
    pub(crate) fn joining_line(&self, id: Id, host: HostId) -> String {
        format!("--id {id} --join {} --advertise {}", self.contacts(host), self.address(host))
            + &self.per_node_options(id, self.members().into_keys())
    }

    /// Adds a line to the transcript.
    pub(crate) fn note(&self, line: impl Display) {
        self.state().transcript.push((self.world.elapsed(), line.to_string()));
    }

    /// Adds a command to the transcript.
    pub(crate) fn typed(&self, host: HostId, command: impl Display) {
        match host {
            0 => self.note(format_args!("$ {command}")),
            _ => self.note(format_args!("db-{host}$ {command}")),
        }
    }

    /// Starts the site's program with `arguments`, which are separated by spaces.
    pub(crate) fn spawn(&self, machine: &Machine, arguments: &str) -> Process {
        let (program, line) = (self.program, format!("{} {arguments}", self.program));
        let words = Vec::from_iter(line.split(' ').filter(|word| !word.is_empty()));
        self.recorders.spawn(machine, &words, move || program.main())
    }

    /// Starts a node from the terminal of `host`, without the service manager.
    pub(crate) fn start_once(&self, host: HostId, line: &str) -> Process {
        self.typed(host, format_args!("{} run {line} &", self.program));
        self.state().announced.extend(own_entry(line));
        let list = option(line, "--nodes").unwrap_or_default();
        self.state().given.extend(list.split(',').filter_map(entry));
        self.spawn_node(&self.machine(host), line)
    }

    /// Like [`finish`](Self::finish), for a node. Its last words must name a remedy.
    pub(crate) fn finish_node(&self, node: &Process) -> Outcome {
        let outcome = self.finish(node);
        if let Exit::Code(1..) = outcome.exit {
            self.state().refusals.insert(error_line(&outcome.output).to_owned());
        }
        outcome
    }

    /// Starts `PROGRAM run`, and leaves the transcript unchanged.
    pub(crate) fn spawn_node(&self, machine: &Machine, line: &str) -> Process {
        let fixed = format!(
            "--cluster {CLUSTER} --data {DATA} --metrics-addr 0.0.0.0:{METRICS_PORT} --insecurely"
        );
        let tls = self
            .tls_options(machine, &format!("n{}.{CLUSTER}", option(line, "--id").unwrap_or("0")));
        let (line, omitted) = line.split_once(WITHOUT).unwrap_or((line, ""));
        let options = self.options.replacen(omitted, "", 1);
        self.spawn(machine, &format!("run {line} {fixed} {options} {tls}"))
    }

    /// Returns the options for the certificate `name`, if the site has TLS.
    pub(crate) fn tls_options(&self, machine: &Machine, name: &str) -> String {
        let paths = self.has_tls.then(|| certificates::provide(machine, name));
        paths.map_or_else(String::new, |[ca, certificate, key]| {
            format!("--tls-ca {ca} --tls-cert {certificate} --tls-key {key}")
        })
    }

    /// Starts a command that contacts the nodes at `contacts`.
    pub(crate) fn spawn_client(&self, command: &str, contacts: &str) -> Process {
        self.spawn_as(certificates::ADMIN, command, contacts)
    }

    /// Like [`spawn_client`](Self::spawn_client), with the certificate of `user`.
    pub(crate) fn spawn_as(&self, user: &str, command: &str, contacts: &str) -> Process {
        let tls = self.tls_options(&self.machine(0), user);
        let (name, rest) = command.split_once(' ').unwrap_or((command, ""));
        self.spawn(
            &self.machine(0),
            &format!("{name} --cluster {CLUSTER} --nodes {contacts} {tls} {rest}"),
        )
    }

    /// Connects an application to the nodes at `contacts`.
    pub(crate) fn connect<N: NetNode>(&self, contacts: &str) -> anyhow::Result<Arc<Remote<N>>> {
        let builder = Remote::builder_for(CLUSTER, contacts)?;
        Ok(self.tls()?.into_iter().fold(builder, RemoteBuilder::tls).connect()?)
    }

    /// Returns the credentials of the applications, if the site has TLS.
    pub(crate) fn tls(&self) -> Result<Option<Tls>, TlsError> {
        let load = |[ca, certificate, key]: [String; 3]| Tls::from_pem_files(ca, certificate, key);
        self.application_files().map(load).transpose()
    }

    /// Returns the paths of the applications' authority, certificate and key, if the site has TLS.
    pub(crate) fn application_files(&self) -> Option<[String; 3]> {
        self.has_tls.then(|| certificates::provide(&self.machine(0), certificates::WRITER))
    }

    /// Types a command. On the machine 0, it contacts the members. On other machines, it works offline.
    pub(crate) fn begin(&self, host: HostId, command: &str) -> Process {
        let contacts = self.contacts(0);
        if host == 0 && std::mem::replace(&mut self.state().contacts, contacts.clone()) != contacts
        {
            self.typed(0, format_args!("export COORD_NODES={contacts}"));
        }
        // The manual requires a correct clock for `dlock restore` and `dlock recover`.
        if self.has_wrong_clocks && self.program == Program::Dlock && host != 0 {
            self.set_clock_lag(host, Duration::ZERO);
        }
        self.typed(host, format_args!("{} {command}", self.program));
        self.state().announced.extend(command.split(' ').filter_map(entry));
        self.state()
            .moved
            .extend(command.strip_prefix("members move ").and_then(entry).map(|it| it.0));
        let voters = option(command, "--voters").into_iter().flat_map(|ids| ids.split(','));
        self.state().unlisted_voters.extend(voters.filter_map(|id| id.parse::<Id>().ok()));
        match host {
            0 => self.spawn_client(command, &contacts),
            _ => self.spawn(&self.machine(host), command),
        }
    }

    /// Waits for a command, and notes its error.
    pub(crate) fn finish(&self, process: &Process) -> Outcome {
        let outcome = wait(process);
        if let Exit::Code(code @ 1..) = outcome.exit {
            self.note(format_args!("  {} (exit code {code})", error_line(&outcome.output)));
        }
        outcome
    }

    pub(crate) fn run(&self, host: HostId, command: &str) -> Outcome {
        self.finish(&self.begin(host, command))
    }

    pub(crate) fn set_clock_lag(&self, host: HostId, lag: Duration) {
        self.note(format_args!("# the clock of db-{host} is {lag:?} behind"));
        self.machine(host).set_clock_lag(lag);
    }

    /// Configures the node's arguments, and starts or restarts it.
    pub(crate) fn start(&self, host: HostId, line: &str) {
        if self.host(host, |it| it.process.is_some()) {
            self.stop(host);
        }
        if self.has_wrong_clocks {
            self.set_clock_lag(host, Duration::from_secs(platform::random() % 1_000_000));
        }
        let process = self.start_once(host, line);
        self.host(host, |it| {
            if !it.line.is_empty() && it.line == it.right_line {
                it.earlier_lines.push(it.line.clone());
            }
            (it.line, it.is_enabled, it.refusal) = (line.to_owned(), true, None);
            it.process.replace(process).inspect(Process::kill);
        });
    }

    /// Sends `SIGTERM`, and waits for the node to exit. Returns `true` if it has stopped cleanly.
    pub(crate) fn stop(&self, host: HostId) -> bool {
        self.typed(host, format_args!("systemctl stop {CLUSTER}"));
        let process = self.host(host, |it| {
            it.is_enabled = false;
            it.process.take()
        });
        process.inspect(Process::terminate).is_some_and(|it| wait(&it).is_success())
    }

    /// Returns the id that the node on `host` has given to its disk, if that disk has a log.
    pub(crate) fn disk_id(&self, host: HostId) -> Option<String> {
        let copy = |name| self.machine(host).copy(&format!("{DATA}/{name}"));
        let (Tree::File(text), Tree::Directory(log)) = copy("identity").zip(copy("journal"))?
        else {
            return None;
        };
        let is_segment =
            |name: &str| name.strip_prefix("segment-").is_some_and(|it| it.parse::<u64>().is_ok());
        log.keys().filter_map(|it| it.to_str()).find(|it| is_segment(it))?;
        Some(str::from_utf8(&text).ok()?.lines().next()?.to_owned())
    }

    /// Fails the run if `host` no longer has the disk id `before`. Its node was emptied, or has taken its disk for a new one.
    pub(crate) fn check_disk_id(&self, host: HostId, before: Option<String>) {
        if before.is_some() && self.disk_id(host) != before {
            self.ledger().fail("a passing fault costs a disk", format!("on db-{host}"));
        }
    }

    pub(crate) fn empty(&self, host: HostId) {
        self.typed(host, format_args!("rm -r {DATA}; mkdir {DATA}"));
        self.host(host, |it| it.has_bad_sector = false);
        self.machine(host).put(DATA, Some(&Tree::empty()));
    }

    /// Does the work of the service managers: notes the nodes that have exited, and restarts them after a delay.
    pub(crate) fn supervise(&self) {
        let now = self.world.elapsed();
        let state = &mut *self.state();
        for (index, host) in state.hosts.iter_mut().enumerate() {
            if let Some(process) = host.process.take_if(|process| process.exit().is_some()) {
                host.restart_at = now + RESTART_DELAY;
                let words = error_line(&process.output()).to_owned();
                if let Some(Exit::Code(code @ 1..)) = process.exit()
                    && host.refusal.replace(words.clone()).as_ref() != Some(&words)
                {
                    state
                        .transcript
                        .push((now, format!("  db-{index}: {words} (exit code {code})")));
                    state.refusals.insert(words);
                }
            }
            if host.is_enabled && !host.is_lost && host.process.is_none() && host.restart_at <= now
            {
                host.process = Some(self.spawn_node(&host.machine, &host.line));
            }
        }
    }

    /// Returns the response to a request for the node's health port.
    pub(crate) fn http(&self, host: HostId, request: &'static str) -> Option<String> {
        self.world.http((self.machine(host).ip(), METRICS_PORT).into(), request, SECOND)
    }

    pub(crate) fn is_ready(&self, host: HostId) -> bool {
        self.http(host, "GET /ready").is_some_and(|response| response.ends_with("yes\n"))
    }

    /// Returns the metrics of the node on `host`, unless it is down.
    pub(crate) fn metrics(&self, host: HostId) -> Option<Metrics> {
        Some(self.recorders.complete(&self.machine(host), &self.http(host, "GET /metrics")?))
    }

    /// Returns the metric `name` of the node on `host`.
    pub(crate) fn metric(&self, host: HostId, name: &str) -> Option<u64> {
        self.metrics(host)?.get(name)
    }
}

impl Host {
    fn new(machine: Machine) -> Self {
        Self {
            machine,
            port: 7001,
            line: String::new(),
            right_line: String::new(),
            earlier_lines: Vec::new(),
            is_enabled: false,
            is_lost: false,
            is_outlived: false,
            was_sole_voter: false,
            is_copied: false,
            has_bad_sector: false,
            process: None,
            restart_at: Duration::ZERO,
            refusal: None,
            set_aside: None,
            restore: String::new(),
            copies: Vec::new(),
        }
    }
}

/// Returns the arguments of `run` for the node `id` that list `nodes`.
pub(crate) fn listing(id: Id, nodes: impl IntoIterator<Item = (Id, String)>) -> String {
    let entries = nodes.into_iter().map(|(id, address)| format!("{id}={address}"));
    format!("--id {id} --nodes {}", Vec::from_iter(entries).join(","))
}

/// Waits for a process, and kills it if it takes too long.
pub(crate) fn wait(process: &Process) -> Outcome {
    let exit = process.wait(COMMAND_TIMEOUT).unwrap_or(Exit::Killed);
    process.kill();
    Outcome { exit, output: process.output() }
}

/// Returns the message with which a process has failed. A usage error ends with further lines of help.
fn error_line(output: &str) -> &str {
    let usage = output.lines().find(|line| line.starts_with("error: "));
    usage.or_else(|| output.lines().rfind(|line| !line.trim().is_empty())).unwrap_or_default()
}

pub(crate) fn option<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').skip_while(|word| *word != name).nth(1)
}

/// Parses `ID=ADDRESS`.
fn entry(word: &str) -> Option<(Id, String)> {
    let (id, address) = word.split_once('=')?;
    Some((id.parse().ok()?, address.to_owned()))
}

/// Returns the id and the address that the arguments of `run` give for the node itself.
pub(crate) fn own_entry(line: &str) -> Option<(Id, String)> {
    let value = |name| option(line, name);
    let id = value("--id")?.parse().ok()?;
    let listed = || value("--nodes")?.split(',').filter_map(entry).find(|it| it.0 == id);
    value("--advertise").map(|address| (id, address.to_owned())).or_else(listed)
}
