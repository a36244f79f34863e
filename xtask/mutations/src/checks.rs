//! The parts of the suite and the tests, each as a command.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use anyhow::{Context, ensure};
use launcher::step;
#[cfg(target_os = "linux")]
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process_group, prlimit};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::build::{Executable, Stage};
use crate::switch::{ACTIVE, REACHED};

const SUBJECTS: [&str; 8] =
    ["bully", "raft", "dlock", "quorum", "embedded", "calls", "wal", "lock-client"];
/// The number of seeds per subject in `cargo xtask conformance`.
const OPERATOR_SEEDS: u64 = 100;
/// The memory that a check may use, in bytes. A mutation may allocate without end.
#[cfg(target_os = "linux")]
const MEMORY_MAX: u64 = 8 << 30;

/// A command that fails if it notices a mutation.
#[derive(Clone)]
pub(crate) struct Check {
    pub(crate) stage: Stage,
    executable: Executable,
    arguments: String,
}

/// The result of a check.
pub(crate) struct Outcome {
    pub(crate) has_passed: bool,
    pub(crate) elapsed: Duration,
    /// The mutations whose switches were reached.
    pub(crate) reached: BTreeSet<usize>,
}

/// Returns the checks of `cargo xtask conformance`, `exhaustive` and `mutants`. The quick ones come first, in a mixed order.
pub(crate) fn of_suite(programs: &[Executable], is_quick: bool) -> anyhow::Result<Vec<Check>> {
    let check = |line: String| {
        let (name, arguments) = line.split_once(' ').unwrap_or_default();
        let executable = programs
            .iter()
            .find(|it| it.path.ends_with(name))
            .context("a program is missing")?
            .clone();
        anyhow::Ok(Check { stage: Stage::Suite, executable, arguments: arguments.to_owned() })
    };
    let xtask = check("xtask ".to_owned())?.executable.path;
    let (path, mut listing) = (xtask.with_extension("json"), Command::new(&xtask));
    listing.args("conformance --world sim --seeds 1 --json".split(' ')).arg(&path);
    step("listing the checks", listing.stdout(Stdio::null()).stderr(Stdio::null()))?;
    let cells: Vec<Value> =
        serde_json::from_slice(&fs::read(&path)?).context("the list of cells")?;
    let (mut quick, mut baselines, mut slow) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for cell in cells.iter().filter(|cell| cell["verdict"]["cannot-take"].is_null()) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let run = format!("xtask conformance -i {}", text(&cell["implementation"]));
        quick.push(format!("{run} -w sim -s {} --seeds-percent 10", text(&cell["scenario"])));
        let drills = cell["drills"].as_array().into_iter().flatten();
        quick.extend(drills.map(|it| format!("{run} -w sim --drill {}", text(&it["name"]))));
        // Only a run of all scenarios compares all counts with their baselines.
        baselines.insert(format!("{run} -w sim --seeds-percent 10"));
        slow.extend(["threads", "sim"].map(|world| (world == "sim", format!("{run} -w {world}"))));
    }
    for (subject, seed) in
        SUBJECTS.iter().flat_map(|it| (0..OPERATOR_SEEDS).map(move |seed| (it, seed)))
    {
        quick.push(format!("operators --program {subject} --first-seed {seed} --seeds 1 --brief"));
    }
    quick.sort_by_key(|it| xxh3_64(it.as_bytes()));
    let searches = ["bully", "raft", "dlock", "quorum"].map(|it| format!("xtask exhaustive {it}"));
    quick.extend(searches.iter().map(|it| format!("{it} --quick")));
    quick.extend(baselines);
    // These checks test the checkers. They come last, because they fail also if a mutation merely hides a planted bug.
    let planted = planted_bugs(&xtask)?.into_iter().map(|it| format!("xtask mutants {it}"));
    let planted = planted.chain(
        ["wal", "lock-client"].map(|it| format!("operators --program {it} --seeds 0 --catch")),
    );
    let slow = slow.into_iter().map(|it| it.1).chain(searches).filter(|_| !is_quick);
    quick.into_iter().chain(slow).chain(planted).map(check).collect()
}

/// Returns the names of the planted bugs, without the names of their places.
fn planted_bugs(xtask: &Path) -> anyhow::Result<BTreeSet<String>> {
    let list = Command::new(xtask).args(["mutants", "--list"]).output()?;
    ensure!(list.status.success(), "cannot list the planted bugs");
    let lines = str::from_utf8(&list.stdout)?.lines();
    Ok(lines.filter_map(|it| it.rsplit([' ', ':']).next().map(str::to_owned)).collect())
}

/// Returns a check for each test in `executables`.
pub(crate) fn of_tests(executables: &[Executable]) -> anyhow::Result<Vec<Check>> {
    let mut checks = Vec::new();
    for executable in executables {
        let list = Command::new(&executable.path).args(["--list", "--format", "terse"]).output()?;
        let names =
            str::from_utf8(&list.stdout)?.lines().filter_map(|it| it.strip_suffix(": test"));
        checks.extend(names.map(|name| Check {
            stage: Stage::Tests,
            executable: executable.clone(),
            arguments: format!("--exact {name}"),
        }));
    }
    Ok(checks)
}

impl Check {
    /// Returns `true` if the check runs in real time, so that it can also fail by chance.
    pub(crate) fn is_real_time(&self) -> bool {
        self.stage == Stage::Tests || self.arguments.ends_with("threads")
    }

    /// Runs the check with the mutations `active`. It fails if it takes longer than `timeout`.
    pub(crate) fn run(&self, active: &[usize], timeout: Duration) -> anyhow::Result<Outcome> {
        let Executable { path, directory } = &self.executable;
        let log = path.with_file_name(format!("{:?}.reached", thread::current().id()));
        fs::write(&log, "").with_context(|| log.display().to_string())?;
        let mut command = Command::new(path);
        command
            .env(ACTIVE, Vec::from_iter(active.iter().map(usize::to_string)).join(","))
            .env(REACHED, &log);
        command.args(self.arguments.split(' ')).current_dir(directory);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let (start, mut child) =
            (Instant::now(), command.spawn().with_context(|| self.to_string())?);
        #[cfg(target_os = "linux")]
        {
            let limit = Rlimit { current: Some(MEMORY_MAX), maximum: None };
            let _ = prlimit(Some(Pid::from_child(&child)), Resource::Data, limit);
        }
        while child.try_wait()?.is_none() && start.elapsed() < timeout {
            thread::sleep(Duration::from_millis(5));
        }
        // A test that hangs leaves its servers behind.
        #[cfg(target_os = "linux")]
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        child.kill()?;
        let has_passed = child.wait()?.success();
        let reached = fs::read_to_string(&log)?.lines().filter_map(|it| it.parse().ok()).collect();
        Ok(Outcome { has_passed, elapsed: start.elapsed(), reached })
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}",
            self.executable.path.file_name().unwrap_or_default().display(),
            self.arguments
        )
    }
}
