//! Executes a plan, and shrinks a plan that fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::Rng;
use cluster::net::lineage::Lineage;
use machines::{Tree, World};
use platform::thread::{JoinHandle, sleep};

use crate::clients::{self, Clients};
use crate::failure::Failure;
use crate::operator::Operator;
use crate::plan::{Mistake, Plan, Procedure, Step};
use crate::report::Report;
use crate::site::{DATA, GLANCE, HostId, SECOND, Site};
use crate::situation::Bystander;
use crate::{acceptance, faults, floods, health, procedures, repair};

/// Separates the choices of the acceptance tests from those of the plan.
const ACCEPTANCE_STREAM: u64 = 0xACCE;

/// Executes `plan`.
pub fn run(plan: &Plan) -> Report {
    let own = plan.clone();
    let mut report = Report::of(plan.seed, move |world| control(world, &own));
    report.failure = report.failure.or_else(|| floods::find(&report.log));
    report
}

/// Removes steps, mistakes and faults from `plan` for as long as it breaks the same rule as in `report`.
pub fn shrink(mut plan: Plan, mut report: Report) -> (Plan, Report) {
    let rule = |report: &Report| report.failure.as_ref().map(|failure| failure.rule);
    let attempt = |plan: Plan| (run(&plan), plan);
    while let Some(simpler) =
        plan.simpler().into_iter().map(attempt).find(|it| rule(&it.0) == rule(&report))
    {
        (report, plan) = simpler;
    }
    (plan, report)
}

fn spawn<T: Send + 'static>(task: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    platform::thread::spawn("operator", Box::new(task)).expect("a thread can be started")
}

fn join<T>(thread: JoinHandle<T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn control(world: &World, plan: &Plan) -> Report {
    plan.bug.inspect(|bug| world.plant(&format!("{bug:?}")));
    let mut rng = Rng::from_seed(plan.seed);
    let site = Arc::new(Site::new(world, plan, &mut rng));
    let is_over = Arc::new(AtomicBool::new(false));
    let (supervised, stops) = (Arc::clone(&site), Arc::clone(&is_over));
    let supervisor = spawn(move || {
        while !stops.load(Ordering::Relaxed) {
            supervised.supervise();
            sleep(GLANCE);
        }
    });
    let result = operate(&site, plan, rng);
    is_over.store(true, Ordering::Relaxed);
    join(supervisor);
    // A wrong result explains more than the trouble that follows it.
    let failure = evidence(&site).and(result).and_then(|()| repair::check_refusals(&site)).err();
    let (transcript, operations) =
        (std::mem::take(&mut site.state().transcript), site.ledger().successes);
    let mistakes = transcript.iter().filter(|(_, line)| line.starts_with("# mistake")).count();
    Report { failure, transcript, mistakes, operations, ..Report::default() }
}

/// Returns the first panic, or the first wrong result that a client has seen.
fn evidence(site: &Site) -> Result<(), Failure> {
    Failure::of_panic(&site.world).or_else(|| site.ledger().failure.clone()).map_or(Ok(()), Err)
}

fn operate(site: &Arc<Site>, plan: &Plan, mut rng: Rng) -> Result<(), Failure> {
    let count = [3, 3, 3, 4, 5][rng.index(5)].max(site.members_min() as u32);
    let members = (1..=count).map(|id| (id, site.new_host())).collect();
    (site.state().members, site.state().last_id) = (members, count);
    site.note(format_args!("# every node also has the options {}", site.options.trim()));
    if site.uses_url {
        site.note("# the applications connect by URL");
    }
    let mut clients = Clients::new(site);
    clients.start();
    let mut founder = Operator::new(site, rng, None);
    founder.is_hasty = plan.steps.first().is_some_and(|it| it.is_hasty);
    let is_overtaken = founder.is_hasty && plan.rarity.is_none() && founder.rng.below(3) == 0;
    let found = if is_overtaken { procedures::found_and_add } else { procedures::found };
    found(&mut founder).map_err(stalled)?;
    if !founder.is_hasty {
        check_lineage(site)?;
    }
    for step in &plan.steps {
        for step in [*step].into_iter().chain(step.second_chance()) {
            if !step.is_hasty {
                keep_copies(site);
            }
            let disks =
                Vec::from_iter(site.members().into_iter().map(|it| (it, site.disk_id(it.1))));
            let start = site.world.elapsed();
            let has_erred = perform(site, &step, &mut clients)?;
            for ((id, host), disk) in disks {
                if !has_erred && step.keeps_disks() && site.members().get(&id) == Some(&host) {
                    site.check_disk_id(host, disk);
                    // A hasty step may begin while a founder is still fetching its data.
                    if !step.is_hasty {
                        check_not_rebuilt(site, host, start)?;
                    }
                }
            }
            evidence(site)?;
            if has_erred {
                break;
            }
        }
    }
    clients.stop();
    clients::audit(site).map_err(|error| Failure::new("the data cannot be read", error))?;
    acceptance::perform(site, Rng::from_seed(plan.seed).fork(ACCEPTANCE_STREAM), plan.bug.is_some())
}

/// Checks that the node on `host` has not taken its data for lost since `time`.
fn check_not_rebuilt(site: &Site, host: HostId, time: Duration) -> Result<(), Failure> {
    let prefix = format!("{}: ", site.machine(host).ip());
    let mut lines = site.world.log_since(time).into_iter();
    match lines.find(|it| it.starts_with(&prefix) && it.contains("disk was replaced")) {
        Some(line) => Err(Failure::new("a passing fault costs a disk", line.trim_end())),
        None => Ok(()),
    }
}

/// Checks that a new cluster gets its lineage promptly. Until then, clients cannot tell it from another cluster.
fn check_lineage(site: &Site) -> Result<(), Failure> {
    sleep(SECOND / 4);
    let has_lineage = |&host: &HostId| match site.machine(host).copy(&format!("{DATA}/origin")) {
        Some(Tree::File(text)) => String::from_utf8_lossy(&text).trim().parse::<Lineage>().is_ok(),
        _ => false,
    };
    match site.members().into_values().find(|host| !has_lineage(host)) {
        Some(host) => Err(Failure::new("a new cluster has no lineage", format!("on db-{host}"))),
        None => Ok(()),
    }
}

fn stalled(reason: String) -> Failure {
    Failure::new("a procedure fails without a mistake or a fault", reason)
}

/// Copies the members' directories, and lets the copies age. A copy that is only a second old cannot be detected.
fn keep_copies(site: &Site) {
    for host in site.members().into_values() {
        let copy = site.machine(host).copy(DATA).map(|tree| ("an old copy", tree));
        site.host(host, |it| it.copies.extend(copy));
        // The file manager that makes the copies leaves its own files behind.
        let litter = site.machine(host).copy(&format!("{DATA}/identity"));
        for name in [".DS_Store", "journal/.DS_Store"] {
            site.machine(host).put(&format!("{DATA}/{name}"), litter.as_ref());
        }
    }
    sleep(3 * SECOND);
}

/// Performs `step`, and makes the cluster healthy. Returns `true` if the operator has made a mistake.
fn perform(site: &Arc<Site>, step: &Step, clients: &mut Clients) -> Result<bool, Failure> {
    site.note(format_args!("# procedure: {:?}", step.procedure));
    site.state().given.clear();
    let mut rng = Rng::from_seed(step.seed);
    // An unfinished recovery can leave two members, and both are needed for a majority.
    let situation = step.situation.filter(|it| !it.is_degraded() || site.members().len() > 2);
    let bystander = situation.map(|it| Bystander::new(site, it, rng.fork(3)));
    let bystander = bystander.transpose().map_err(stalled)?;
    let mut operator = Operator::new(site, rng.fork(0), step.mistake);
    (operator.is_hasty, operator.has_false_starts) = (step.is_hasty, step.has_false_starts);
    let (struck, own) = (Arc::clone(site), rng.fork(1));
    let nemesis = step.has_faults.then(|| spawn(move || faults::strike(&struck, own)));
    let mut second = Operator::new(site, rng.fork(2), None);
    let delay =
        if step.procedure == Procedure::Replace { procedures::ALERT } else { Duration::ZERO };
    let colleague = match step.mistake {
        Some(Mistake::Overlap(procedure)) => Some(spawn(move || {
            sleep(delay);
            faults::await_moment(&second.site, &mut second.rng);
            second
                .site
                .note(format_args!("# mistake: a colleague starts the procedure {procedure:?}"));
            drop(procedures::perform_online(&mut second, procedure));
        })),
        _ => None,
    };
    let is_alone = nemesis.is_none() && colleague.is_none();
    operator.may_stall = bystander.as_ref().is_some_and(|it| it.may_block(step.procedure));
    // Electors lead only while they have candidates.
    operator.watches_service =
        is_alone && bystander.is_some() && !site.options.contains("--candidates");
    let result = procedures::perform(&mut operator, step.procedure, clients);
    nemesis.into_iter().chain(colleague).for_each(join);
    let result = result.and(bystander.map_or(Ok(()), Bystander::dismiss));
    if step.mistake == Some(Mistake::SwitchOn) && result.is_ok() {
        procedures::switch_on(&mut operator, step.procedure)?;
    }
    if is_alone && !operator.has_erred && (result.is_ok() || !operator.may_stall) {
        result.map_err(stalled)?;
        let settled = (0..10).fold(health::check(site), |it, _| {
            it.or_else(|_| {
                sleep(SECOND);
                health::check(site)
            })
        });
        return settled.map(|()| false).map_err(stalled);
    }
    if step.mistake != Some(Mistake::SwitchOn) {
        // The mistake goes unnoticed for a while.
        sleep(rng.span(SECOND..=6 * SECOND));
    }
    if step.has_faults {
        repair::allow_invented_ids(site);
    }
    if step.mistake == Some(Mistake::Mistype) {
        repair::check_confined(site)?;
    }
    repair::repair(site, &mut rng).map(|()| operator.has_erred)
}
