//! `cargo xtask operators`: runs seeds of the simulated operator, and prints the failures as commands.

use std::collections::BTreeMap;
use std::fmt;
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use cluster::command::{fail, say};
use operators::{Plan, Program, Report};
use platform::sync::lock;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of seeds per process. A killed simulated process leaks the memory that its reference cycles hold.
const BLOCK: u64 = 250;

/// Run the programs on simulated machines, under an operator who makes mistakes.
#[derive(Parser)]
#[command(bin_name = "cargo xtask operators")]
struct Args {
    /// Run only this program, the application that embeds `raft`, the retries of calls, the write-ahead log or the lock client; can be repeated
    #[arg(long, short)]
    program: Vec<Subject>,
    /// The number of seeds per program
    #[arg(long, default_value_t = 50)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    first_seed: u64,
    /// Skip the seeds whose plan lacks this text, such as `Restore` or `Restore+Interrupt`
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    matching: String,
    /// Run only this seed, and print its commands
    #[arg(long, conflicts_with_all = ["seeds", "first_seed", "matching"])]
    seed: Option<u64>,
    /// With --seed, also print the logs of the nodes
    #[arg(long, requires = "seed")]
    logs: bool,
    /// Print each failure on one line, without shrinking it
    #[arg(long, conflicts_with = "seed")]
    brief: bool,
    /// Plant this bug in the servers, the write-ahead log or the lock client, such as `FoundsUnasked`
    #[arg(long, value_parser = bug)]
    plant: Option<Bug>,
    /// Also plant each bug of the write-ahead log and the lock client, and fail unless a seed catches it
    #[arg(long, conflicts_with_all = ["seed", "plant"])]
    catch: bool,
}

#[derive(Clone, Copy)]
enum Bug {
    Server(cluster::net::Bug),
    Wal(wal::Mutant),
    LockClient(dlock::client::Bug),
}

impl Bug {
    fn all() -> impl Iterator<Item = Self> {
        let of_servers = cluster::net::Bug::ALL.iter().copied().map(Self::Server);
        let of_clients = dlock::client::Bug::ALL.iter().copied().map(Self::LockClient);
        of_servers.chain(wal::Mutant::ALL.map(Self::Wal)).chain(of_clients)
    }

    /// Returns the only subject that has this bug. A bug of the servers has several.
    fn subject(self) -> Option<Subject> {
        match self {
            Self::Server(_) => None,
            Self::Wal(_) => Some(Subject::Wal),
            Self::LockClient(_) => Some(Subject::LockClient),
        }
    }

    fn applies_to(self, subject: Subject) -> bool {
        let has_servers = !matches!(subject, Subject::Calls | Subject::Wal | Subject::LockClient);
        self.subject().map_or(has_servers, |it| it == subject)
    }
}

impl fmt::Debug for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(bug) => bug.fmt(f),
            Self::Wal(bug) => bug.fmt(f),
            Self::LockClient(bug) => bug.fmt(f),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Subject {
    Bully,
    Raft,
    Dlock,
    Quorum,
    Embedded,
    Calls,
    Wal,
    LockClient,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Args {
    /// Returns the operator's plan. Only the programs have an operator.
    fn plan(&self, subject: Subject, seed: u64) -> Option<Plan> {
        let program = match subject {
            Subject::Bully => Program::Bully,
            Subject::Raft => Program::Raft,
            Subject::Dlock => Program::Dlock,
            Subject::Quorum => Program::Quorum,
            Subject::Embedded | Subject::Calls | Subject::Wal | Subject::LockClient => return None,
        };
        Some(Plan::draw(program, seed).with_bug(self.server_bug()))
    }

    fn server_bug(&self) -> Option<cluster::net::Bug> {
        if let Some(Bug::Server(bug)) = self.plant { Some(bug) } else { None }
    }

    fn run(&self, subject: Subject, seed: u64) -> Report {
        self.run_with(subject, seed, self.plant)
    }

    fn run_with(&self, subject: Subject, seed: u64, bug: Option<Bug>) -> Report {
        match (self.plan(subject, seed), subject, bug) {
            (Some(plan), ..) => operators::run(&plan),
            (None, Subject::Embedded, _) => operators::embedded::run(seed, self.server_bug()),
            (None, Subject::Calls, _) => operators::calls::run(seed),
            (None, _, Some(Bug::Wal(bug))) => operators::write_ahead::run(seed, Some(bug)),
            (None, Subject::Wal, _) => operators::write_ahead::run(seed, None),
            (None, _, Some(Bug::LockClient(bug))) => operators::lock_client::run(seed, Some(bug)),
            (None, ..) => operators::lock_client::run(seed, None),
        }
    }

    fn matches(&self, subject: Subject, seed: u64) -> bool {
        self.plan(subject, seed)
            .map(|it| it.to_string())
            .unwrap_or_default()
            .contains(&self.matching)
    }

    fn selects(&self, subject: Subject) -> bool {
        match self.plant.map(Bug::subject) {
            _ if !self.program.is_empty() => self.program.contains(&subject),
            Some(Some(only)) => subject == only,
            None if self.matching.is_empty() => true,
            _ => self.plan(subject, 0).is_some(),
        }
    }
}

fn bug(name: &str) -> Result<Bug, String> {
    let all = Vec::from_iter(Bug::all());
    let found = all.iter().find(|bug| format!("{bug:?}").eq_ignore_ascii_case(name));
    found.copied().ok_or_else(|| format!("expected one of {all:?}"))
}

#[derive(Default)]
struct Totals {
    runs: u64,
    mistakes: usize,
    operations: u64,
    elapsed: Duration,
    failures: BTreeMap<u64, Report>,
}

fn main() -> ExitCode {
    run(&Args::parse()).unwrap_or_else(|error| fail("error", error, 2))
}

fn run(args: &Args) -> anyhow::Result<ExitCode> {
    if let Some(bug) = args.plant
        && let Some(program) = args.program.iter().find(|&&it| !bug.applies_to(it))
    {
        anyhow::bail!("--plant {bug:?}: this bug does not apply to {program}");
    }
    let mut has_failed = false;
    for &program in Subject::value_variants().iter().filter(|&&it| args.selects(it)) {
        let has_plan =
            (0..args.seeds).any(|it| args.matches(program, args.first_seed.wrapping_add(it)));
        anyhow::ensure!(
            has_plan || args.seeds == 0,
            "no plan of {program} contains `{}`",
            args.matching
        );
        has_failed |= match args.seed {
            Some(seed) => replay(args, program, seed, args.run(program, seed))?,
            None if args.seeds > BLOCK => survey_in_blocks(program, args)?,
            None => survey(program, args)?,
        };
    }
    has_failed |= args.catch && misses_planted_bugs(args)?;
    Ok(ExitCode::from(u8::from(has_failed)))
}

/// Searches for each planted bug of the write-ahead log and the lock client, if they are selected. Returns `true` if one escapes.
fn misses_planted_bugs(args: &Args) -> anyhow::Result<bool> {
    for bug in Bug::all() {
        let Some(subject) = bug.subject().filter(|&it| args.selects(it)) else { continue };
        let run = |seed| Some((seed, args.run_with(subject, seed, Some(bug)).failure?));
        let is_caused = |&(seed, _): &(u64, _)| args.run(subject, seed).failure.is_none();
        let Some((seed, failure)) = (0..=BLOCK).filter_map(run).find(is_caused) else {
            say!("{subject} seed {BLOCK}: no run up to this one catches {bug:?}")?;
            return Ok(true);
        };
        say!("{subject:<11}  run {seed} catches {bug:?}: {}", failure.rule)?;
    }
    Ok(false)
}

/// Like [`survey`], but starts this executable again for each block of seeds.
fn survey_in_blocks(program: Subject, args: &Args) -> anyhow::Result<bool> {
    let mut has_failed = false;
    for offset in (0..args.seeds).step_by(BLOCK as usize) {
        let (first, count) = (args.first_seed.wrapping_add(offset), BLOCK.min(args.seeds - offset));
        let mut block = Command::new(std::env::current_exe()?);
        block.args(format!("--program {program} --first-seed {first} --seeds {count}").split(' '));
        block
            .args(["--matching", &args.matching])
            .args((args.brief || has_failed).then_some("--brief"));
        block.args(args.plant.map(|bug| format!("--plant={bug:?}")));
        if (0..count).any(|it| args.matches(program, first.wrapping_add(it))) {
            has_failed |= !block.status()?.success();
        }
    }
    Ok(has_failed)
}

/// Runs the seeds of `program` on all processors. Returns `true` if one has failed.
fn survey(program: Subject, args: &Args) -> anyhow::Result<bool> {
    let (totals, next, start) = (Mutex::new(Totals::default()), AtomicU64::new(0), Instant::now());
    let work = || {
        let offsets = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for seed in
            offsets.take_while(|&it| it < args.seeds).map(|it| args.first_seed.wrapping_add(it))
        {
            if !args.matches(program, seed) {
                continue;
            }
            let report = args.run(program, seed);
            let totals = &mut *lock(&totals);
            totals.runs += 1;
            totals.mistakes += report.mistakes;
            totals.operations += report.operations;
            totals.elapsed += report.elapsed;
            totals.failures.extend(report.failure.is_some().then_some((seed, report)));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let Totals { runs, mistakes, operations, elapsed, failures } = totals.into_inner()?;
    let count = failures.len();
    for (index, (seed, report)) in failures.into_iter().enumerate() {
        match &report.failure {
            Some(failure) if args.brief || index > 0 => say!("{program} seed {seed}: {failure}")?,
            _ => drop(replay(args, program, seed, report)?),
        }
    }
    let (hours, seconds) = (elapsed.as_secs_f64() / 3600.0, start.elapsed().as_secs());
    say!(
        "{program:<11}  {runs} runs, {mistakes} mistakes, {operations} operations, {hours:.1} h of simulated time, in {seconds} s: {count} failed"
    )?;
    Ok(count > 0)
}

/// Prints a run, after shrinking it if it has failed. Returns `true` if it has failed.
fn replay(args: &Args, program: Subject, seed: u64, mut report: Report) -> anyhow::Result<bool> {
    if let Some(mut plan) = args.plan(program, seed).filter(|_| report.failure.is_some()) {
        (plan, report) = operators::shrink(plan, report);
        say!("plan: {}", serde_json::to_string(&plan)?)?;
    }
    let mut lines = report.transcript;
    lines.extend(report.log.into_iter().filter(|_| args.logs));
    lines.sort_by_key(|(time, _)| *time);
    for (time, line) in lines {
        say!("{:>8.3}  {}", time.as_secs_f64(), line.trim_end())?;
    }
    let plant = args.plant.map(|bug| format!(" --plant {bug:?}")).unwrap_or_default();
    match &report.failure {
        Some(failure) => say!(
            "{failure}\nreplay: cargo xtask operators --program {program} --seed {seed}{plant} --logs\n"
        )?,
        None => {
            say!("{program} seed {seed} passes; its schedule has the hash {:016x}", report.digest)?;
        }
    }
    Ok(report.failure.is_some())
}
