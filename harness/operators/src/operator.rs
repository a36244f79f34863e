//! The steps of which procedures consist, each with the ways to get it wrong.

use std::sync::Arc;
use std::time::Duration;

use cluster::Rng;
use machines::{Exit, Tree};
use platform::thread::sleep;

use crate::certificates::ROLES;
use crate::plan::Mistake;
use crate::site::{DATA, GLANCE, HostId, SECOND, Site, WITHOUT, wait};
use crate::typing::mistype;
use crate::{faults, health};

/// The time that the operator waits for a node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// The exit codes after which the manual says to run a command again.
const TRANSIENT: [Exit; 2] = [Exit::Code(69), Exit::Code(74)];

/// The description of a directory from before a restore, or from before the cluster was created again.
pub(crate) const EARLIER_CLUSTER: &str = "a directory of the earlier cluster";
const WITHOUT_JOURNAL: &str = "a copy without the journal";

/// The reason why the operator gave a procedure up.
pub(crate) type Stalled = String;

/// An operator who performs one procedure, with at most one mistake.
pub(crate) struct Operator {
    pub(crate) site: Arc<Site>,
    pub(crate) rng: Rng,
    /// The mistake that is still to be made.
    mistake: Option<Mistake>,
    pub(crate) has_erred: bool,
    /// Whether the procedure is about to end, so that the mistake happens at its next occasion.
    pub(crate) is_hurried: bool,
    /// Whether the operator continues as soon as a step has ended, like a script.
    pub(crate) is_hasty: bool,
    /// Whether each start of a node follows a few starts that fail.
    pub(crate) has_false_starts: bool,
    /// Whether the procedure may need a node that its [situation](crate::situation) has made unavailable.
    pub(crate) may_stall: bool,
    /// Whether only this operator's commands can interrupt the service.
    pub(crate) watches_service: bool,
}

impl Operator {
    pub(crate) fn new(site: &Arc<Site>, rng: Rng, mistake: Option<Mistake>) -> Self {
        Self {
            site: Arc::clone(site),
            rng,
            mistake,
            has_erred: false,
            is_hurried: false,
            is_hasty: false,
            has_false_starts: false,
            may_stall: false,
            watches_service: false,
        }
    }

    /// Returns an operator for a preparatory procedure, in which the same mistake can occur independently.
    pub(crate) fn preparing(&mut self) -> Self {
        Self::new(&self.site, self.rng.fork(1), self.mistake)
    }

    pub(crate) fn coin(&mut self) -> bool {
        self.rng.below(2) == 0
    }

    /// Returns `true` if `mistake` is still to be made.
    pub(crate) fn is_prone_to(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    /// Returns `true` if no mistake is still to be made.
    pub(crate) fn is_careful(&self) -> bool {
        self.mistake.is_none()
    }

    /// Decides whether the current step suffers `mistake`.
    pub(crate) fn slips(&mut self, mistake: Mistake, what: &str) -> bool {
        let slips = self.mistake == Some(mistake)
            && (matches!(
                mistake,
                Mistake::WrongMachine
                    | Mistake::OmitPeers
                    | Mistake::OmitList
                    | Mistake::EditList
                    | Mistake::ListFirst
                    | Mistake::RecoverNeedlessly
                    | Mistake::FoundApart
            ) || self.rng.below(5) < 2
                || self.is_hurried && mistake != Mistake::Skip);
        if slips {
            self.site.note(format_args!("# mistake: {what}"));
            (self.mistake, self.has_erred) = (None, true);
        }
        slips
    }

    /// Runs a command until its outcome is known, and returns its output.
    pub(crate) fn command(&mut self, host: HostId, command: &str) -> Result<String, Stalled> {
        if self.slips(Mistake::Skip, &format!("`{command}` is skipped")) {
            return Ok(String::new());
        }
        if self.slips(Mistake::Interrupt, "the next command is interrupted") {
            let output = self.interrupted(host, command);
            if self.coin() {
                return Ok(output);
            }
        }
        let wrong = mistype(command, "", &mut self.rng)
            .filter(|_| self.slips(Mistake::Mistype, &format!("`{command}` is mistyped")));
        let output = self.essential(host, wrong.as_deref().unwrap_or(command))?;
        if self.slips(Mistake::Repeat, "the command is repeated") {
            self.site.run(host, command);
        }
        Ok(output)
    }

    /// Like [`command`](Self::command), for a command whose omission no program could detect.
    pub(crate) fn essential(&mut self, host: HostId, command: &str) -> Result<String, Stalled> {
        if self.slips(Mistake::Interrupt, "the next command is interrupted") {
            self.interrupted(host, command);
        }
        let has_served = self.watches_service && host == 0 && health::serves(&self.site);
        let result = self.repeat_until_known(host, command);
        if has_served && !(0..3).any(|_| health::serves(&self.site)) {
            self.site.ledger().fail("a command causes an outage", format!("`{command}`"));
        }
        result
    }

    fn repeat_until_known(&self, host: HostId, command: &str) -> Result<String, Stalled> {
        for _ in 0..5 {
            let outcome = self.site.run(host, command);
            if outcome.is_success() {
                return Ok(outcome.output);
            }
            if !TRANSIENT.contains(&outcome.exit) {
                break;
            }
            sleep(SECOND);
        }
        Err(format!("`{command}` failed"))
    }

    /// May run a command in part or in full, before the caller runs it.
    pub(crate) fn rehearse(&mut self, host: HostId, command: &str) {
        if self.slips(Mistake::Interrupt, "the next command is interrupted") {
            self.interrupted(host, command);
        }
        if self.slips(Mistake::Repeat, "the next command is repeated") {
            self.site.run(host, command);
        }
    }

    /// Runs a command that is killed or loses its machine after some of its writes, or whose system calls fail.
    pub(crate) fn interrupted(&mut self, host: HostId, command: &str) -> String {
        let (process, machine) = (self.site.begin(host, command), self.site.machine(host));
        let most = 8 << self.rng.below(3);
        let (writes, how) =
            (self.rng.below(most) as u32, if host == 0 { 0 } else { self.rng.below(5) });
        match how {
            2 => machine.limit_disk(Some(writes / 2)),
            3 => faults::hamper(&self.site, &process, &mut self.rng),
            4 => machine.fail_sync_after(Some(writes / 2)),
            _ => process.kill_after_writes(Some(writes)),
        }
        let outcome = self.site.finish(&process);
        machine.fail_sync_after(None);
        machine.limit_disk(None);
        if how == 1 {
            machine.power_off();
            machine.power_on();
        }
        outcome.output
    }

    pub(crate) fn stop(&mut self, host: HostId) {
        if !self.slips(Mistake::Skip, &format!("the node on db-{host} is not stopped")) {
            self.site.stop(host);
        }
    }

    pub(crate) fn empty(&mut self, host: HostId) {
        if !self.slips(Mistake::Skip, &format!("the directory on db-{host} is not emptied")) {
            self.site.empty(host);
        }
    }

    /// Starts a node with the arguments `line`.
    pub(crate) fn start(&mut self, host: HostId, line: &str) {
        let site = Arc::clone(&self.site);
        let earlier = site.host(host, |it| {
            [&it.earlier_lines[..], std::slice::from_ref(&it.right_line)].concat()
        });
        let old = self.rng.pick(&earlier).filter(|old| has_peers(old) && *old != line).cloned();
        let old = old.or_else(|| self.without_option(line));
        let old =
            old.filter(|_| self.slips(Mistake::OldCommandLine, "the command line is out of date"));
        let wrong = mistype(line, &site.host(host, |it| it.line.clone()), &mut self.rng)
            .filter(|_| self.slips(Mistake::Mistype, &format!("`{line}` is mistyped")));
        let is_foreign = self.choose_directory(host, line) == Some(EARLIER_CLUSTER);
        if !self.slips(Mistake::Skip, &format!("the node on db-{host} is not started")) {
            let used = old.or(wrong).unwrap_or_else(|| line.to_owned());
            if self.has_false_starts {
                faults::start_falsely(&site, host, &used, &mut self.rng.clone().fork(4));
            }
            site.start(host, &used);
        }
        site.host(host, |it| it.right_line = line.to_owned());
        if is_foreign && site.state().is_distinct && self.await_ready(host).is_ok() {
            site.ledger()
                .fail("a directory of an earlier cluster is accepted", format!("db-{host}"));
        }
        if self.slips(Mistake::Interrupt, "the node is killed while it starts") {
            let writes = self.rng.below(48) as u32;
            site.host(host, |it| it.process.as_ref().map(|it| it.kill_after_writes(Some(writes))));
        }
        if self.slips(Mistake::Repeat, "the node is started twice") {
            sleep(self.rng.span(Duration::ZERO..=SECOND / 50));
            let twin = site.spawn_node(&site.machine(host), line);
            twin.wait(3 * SECOND);
            twin.terminate();
            wait(&twin);
        }
    }

    /// Returns `line` as it was before the site introduced one of its options, if that mistake is still to be made.
    fn without_option(&mut self, line: &str) -> Option<String> {
        if self.mistake != Some(Mistake::OldCommandLine) {
            return None;
        }
        let options = self.site.options.split("--").skip(1).map(str::trim);
        // The roles restrict only the clients of one node, so no peer checks them.
        let options = Vec::from_iter(options.filter(|it| !ROLES.contains(it)));
        Some(format!("{line}{WITHOUT}--{}", self.rng.pick(&options)?))
    }

    /// May put a wrong directory in the place of the node's own, and then returns its description.
    fn choose_directory(&mut self, host: HostId, line: &str) -> Option<&'static str> {
        let site = Arc::clone(&self.site);
        if self.mistake != Some(Mistake::WrongDirectory)
            || !has_peers(line)
            || site.host(host, |it| it.process.is_some())
        {
            return None;
        }
        let mut choices = site.host(host, |it| it.copies.clone());
        choices.push(("an empty directory", Tree::empty()));
        choices.extend(site.machine(host).copy(DATA).map(|it| (WITHOUT_JOURNAL, it)));
        if let Some(&other) = self.rng.pick(&site.hosts(|_| true)).filter(|&&other| other != host) {
            choices.extend(
                site.machine(other).copy(DATA).map(|it| ("a directory of another machine", it)),
            );
        }
        let mixed = self.rng.pick(&choices).and_then(|it| with_journal_of(&site, host, &it.1));
        choices.extend(mixed.map(|it| ("a copy with another journal", it)));
        // Only the first choice can be of an earlier cluster, and few runs have one.
        let is_rare = choices[0].0 == EARLIER_CLUSTER && self.coin();
        let (name, tree) =
            choices.swap_remove(if is_rare { 0 } else { self.rng.index(choices.len()) });
        let what = format!("{DATA} on db-{host} is replaced by {name}");
        self.slips(Mistake::WrongDirectory, &what).then(|| {
            // An equal directory needs no repair. Putting the first one back later would be a second mistake.
            let own =
                site.machine(host).copy(DATA).filter(|own| *own != tree || name == WITHOUT_JOURNAL);
            site.host(host, |it| it.set_aside = own);
            site.machine(host).put(DATA, Some(&tree));
            if name == WITHOUT_JOURNAL {
                site.machine(host).put(&format!("{DATA}/journal"), None);
            }
            name
        })
    }

    pub(crate) fn await_ready(&mut self, host: HostId) -> Result<(), Stalled> {
        if self.slips(Mistake::Skip, &format!("the operator does not wait for db-{host}")) {
            return Ok(());
        }
        let deadline = self.site.world.elapsed() + READY_TIMEOUT;
        let mut pause = if self.is_hasty { SECOND / 200 } else { GLANCE };
        while !self.site.is_ready(host) {
            let is_refused = self.has_erred && self.site.host(host, |it| it.refusal.is_some());
            if is_refused || self.site.world.elapsed() > deadline {
                return Err(format!("the node on db-{host} does not become ready"));
            }
            sleep(pause);
            pause = GLANCE.min(pause * 5 / 4);
        }
        Ok(())
    }
}

/// Returns the directory on `host` with the journal of the directory `other`, if both have one.
pub(crate) fn with_journal_of(site: &Site, host: HostId, other: &Tree) -> Option<Tree> {
    let (Tree::Directory(mut own), Tree::Directory(other)) =
        (site.machine(host).copy(DATA)?, other)
    else {
        return None;
    };
    let name = std::ffi::OsStr::new("journal");
    own.get_mut(name)?.clone_from(other.get(name)?);
    Some(Tree::Directory(own))
}

/// Returns `true` if the arguments `line` name another node. Only a peer can detect a wrong directory.
pub(crate) fn has_peers(line: &str) -> bool {
    line.matches(':').count() > 1
}
