//! `cargo xtask quorum`: explains the guarantees and the fault tolerance of a choice of N, R and W.

use std::fmt;
use std::ops::RangeInclusive;
use std::process::ExitCode;

use anyhow::{Context, bail};
use cluster::command::say;
use failures::implementations::quorum::config;

/// Explain the guarantees and the fault tolerance of a choice of N, R and W.
///
/// N is the number of replicas of each key. W replicas must store a write before it is acknowledged, and R replicas
/// must reply to a read.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The number of replicas of each key
    #[arg(long, required_unless_present = "survive", value_parser = copies)]
    n: Option<usize>,
    /// The number of replicas that a write waits for (by default a majority)
    #[arg(long, value_parser = copies)]
    w: Option<usize>,
    /// The number of replicas that a read waits for (by default the fewest that overlap every write: N - W + 1)
    #[arg(long, value_parser = copies)]
    r: Option<usize>,
    /// Instead of --n: the number of replicas that may be down while reads and writes continue
    #[arg(long, value_name = "COPIES", value_parser = failures, conflicts_with_all = ["n", "w", "r"])]
    survive: Option<usize>,
}

/// The maximum number of replicas of a key.
const COPIES_MAX: usize = 64;

fn copies(text: &str) -> Result<usize, String> {
    integer(text, 1..=COPIES_MAX)
}

fn failures(text: &str) -> Result<usize, String> {
    integer(text, 0..=(COPIES_MAX - 1) / 2)
}

fn integer(text: &str, range: RangeInclusive<usize>) -> Result<usize, String> {
    let (least, most) = (range.start(), range.end());
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("expected a whole number from {least} to {most}"))
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let quorums = match (args.survive, args.n) {
        (Some(failures), _) => Quorums::surviving(failures),
        (None, Some(n)) => Quorums::new(n, args.r, args.w)?,
        (None, None) => bail!("expected --n or --survive"),
    };
    say!("{}", quorums.explained()?)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns a Markdown table of the quorums that tolerate zero to three failed replicas.
///
/// # Errors
///
/// Fails if the store rejects a configuration.
#[cfg(feature = "teaching")]
pub(crate) fn table() -> anyhow::Result<String> {
    use std::fmt::Write as _;

    let mut text = String::new();
    writeln!(text, "| copies that may be down | N | R | W | promised |")?;
    writeln!(text, "|---|---|---|---|---|")?;
    for failures in 0..=3 {
        let quorums = Quorums::surviving(failures);
        let Quorums { n, r, w } = quorums;
        writeln!(text, "| {failures} | {n} | {r} | {w} | {} |", quorums.promise()?)?;
    }
    Ok(text)
}

/// The number of replicas of a key, and the sizes of the read and write quorums.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Quorums {
    pub(crate) n: usize,
    pub(crate) r: usize,
    pub(crate) w: usize,
}

impl Quorums {
    /// Creates quorums for `n` replicas. A missing R or W defaults to the smallest size at which the quorums overlap,
    /// and W to a majority if both are missing.
    ///
    /// # Errors
    ///
    /// Fails if a quorum is larger than `n`. The error names the option.
    fn new(n: usize, r: Option<usize>, w: Option<usize>) -> anyhow::Result<Self> {
        for (option, quorum) in [("--w", w), ("--r", r)] {
            if let Some(quorum) = quorum.filter(|&quorum| quorum > n) {
                bail!("{option} {quorum}: expected 1 to {n}, the number of replicas (--n {n})");
            }
        }
        let w = w.unwrap_or_else(|| r.map_or(n / 2 + 1, |r| n - r + 1));
        Ok(Self { n, r: r.unwrap_or(n - w + 1), w })
    }

    /// Returns the smallest configuration that serves reads and writes with `failures` replicas down.
    pub(crate) fn surviving(failures: usize) -> Self {
        Self { n: 2 * failures + 1, r: failures + 1, w: failures + 1 }
    }

    /// Returns the minimum number of replicas that a read quorum and a write quorum have in common.
    fn shared(self) -> usize {
        (self.r + self.w).saturating_sub(self.n)
    }

    /// Returns the number of replicas that must be up for a write. A write first queries R replicas for the highest
    /// version.
    pub(crate) fn write_needs(self) -> usize {
        self.w.max(self.r)
    }

    /// Returns the number of replicas that must be up for a read. If the quorums overlap, a read also ensures that W
    /// replicas store the value that it returns.
    pub(crate) fn read_needs(self) -> usize {
        if self.shared() == 0 { self.r } else { self.w.max(self.r) }
    }

    /// Returns the store's own name for the guarantee that these quorums provide.
    ///
    /// # Errors
    ///
    /// Fails if the store rejects the quorums.
    pub(crate) fn promise(self) -> anyhow::Result<String> {
        let config = config().with_quorums(self.n, self.r, self.w);
        config.check(&cluster::Members::first(self.n)?)?;
        let name = serde_json::to_value(config.guarantee())?;
        Ok(name.as_str().context("a guarantee is a word")?.to_owned())
    }

    fn explained(self) -> anyhow::Result<String> {
        let Self { n, r, w } = self;
        let promise = self.promise()?;
        let means = match promise.as_str() {
            "linearizable" => "each key behaves as if there were one copy of it",
            _ => "the copies eventually agree; until then a read may return an old value",
        };
        let why = match self.shared() {
            0 => format!(
                "R + W = {} is not more than N = {n}. A read may ask {r} and miss {w} that have the last write. \
                 With --w {w}, up-to-date reads require --r {}",
                r + w,
                n - w + 1
            ),
            shared => format!(
                "R + W = {} is more than N = {n}. Of any {r} that answer a read, {shared} or more took part in the \
                 last write",
                r + w,
            ),
        };
        Ok(format!(
            "{self}: {promise}\n\n\
             meaning  {means}\n\
             why      {why}\n\
             writes   continue while {} of {n} copies are down\n\
             reads    continue while {} of {n} copies are down\n\
             disks    {} may be lost at once, and each acknowledged write is still on another",
            n - self.write_needs(),
            n - self.read_needs(),
            w - 1
        ))
    }
}

impl fmt::Display for Quorums {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "N = {}, R = {}, W = {}", self.n, self.r, self.w)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster::Fault;
    use failures::implementations::quorum::with;
    use failures::operations::Op;

    use super::*;
    use crate::guide::run::Run;

    const WRITE: Op = Op::Write { key: 1, value: 7, ticket: None };

    /// Returns `true` if a simulated store serves `op` while `down` replicas are down.
    fn serves(quorums: Quorums, down: usize, op: Op) -> bool {
        let Quorums { n, r, w } = quorums;
        let store = with(config().with_quorums(n, r, w));
        let mut run = Run::start(&store, n, 1).expect("these quorums make sense");
        run.pass(Duration::from_secs(1));
        run.call("client", run.nodes()[0], WRITE).expect("all copies are up");
        for node in run.nodes().into_iter().rev().take(down) {
            run.inject(&Fault::Crash { node }).expect("any node can crash");
        }
        run.pass(Duration::from_secs(1));
        run.try_call("client", run.nodes()[0], op).expect("the store answers or refuses")
    }

    #[test]
    fn printed_fault_tolerance_of_each_quorum_setting_matches_the_stores_behaviour() {
        for n in 1..=4 {
            for (r, w) in (1..=n).flat_map(|r| (1..=n).map(move |w| (r, w))) {
                let quorums = Quorums { n, r, w };
                for down in 0..n {
                    let writes = n - down >= quorums.write_needs();
                    let reads = n - down >= quorums.read_needs();
                    let served = [WRITE, Op::read(1)].map(|op| serves(quorums, down, op));
                    assert_eq!(served, [writes, reads], "{quorums}, {down} down: writes, reads");
                }
            }
        }
    }

    #[test]
    fn omitted_quorum_defaults_to_the_smallest_size_that_overlaps_the_other() {
        for n in 1..=COPIES_MAX {
            for given in 1..=n {
                for quorums in
                    [Quorums::new(n, None, Some(given)), Quorums::new(n, Some(given), None)]
                {
                    let quorums = quorums.expect("it fits");
                    assert_eq!(quorums.shared(), 1, "{quorums}");
                }
            }
        }
    }
}
