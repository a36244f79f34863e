//! `cargo xtask bench`: runs the benchmarks.

use std::process::ExitCode;

use anyhow::bail;
use launcher::{cargo, step};

/// Run the benchmarks.
///
/// They compare the implementations on the same workload, and measure Raft's replication throughput, the raft and
/// quorum key-value servers over the network, failover time after a leader crash, behaviour in long runs, the speed of
/// the history checker and the simulator, the lock backends, and a large durable state machine.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only benchmarks whose name contains this: compare, replicate, net, quorum, failover, endurance, judge,
    /// simulate, locks, durable
    ///
    /// Most benchmarks also accept a filter when run directly: `cargo bench --package harness --bench net -- puts`
    #[arg(default_value = "", hide_default_value = true)]
    name: String,
    /// Also measure the reference implementations: other Raft and lock libraries, etcd, Garage, hiqlite and Redis.
    #[arg(long)]
    rivals: bool,
}

const BENCHES: [&str; 10] = [
    "compare",
    "replicate",
    "net",
    "quorum",
    "failover",
    "endurance",
    "judge",
    "simulate",
    "locks",
    "durable",
];

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let mut chosen = BENCHES.into_iter().filter(|bench| bench.contains(&args.name)).peekable();
    if chosen.peek().is_none() {
        let names = BENCHES.join(", ");
        bail!("no bench has {:?} in its name; there are {names}", args.name);
    }
    for bench in chosen {
        let package = match bench {
            "compare" => "compare",
            "locks" => "lockbench",
            "durable" => "raft",
            _ => "harness",
        };
        let mut command = vec!["bench", "--package", package, "--bench", bench];
        if bench == "durable" {
            command.extend(["--features", "net,sqlite"]);
        } else if args.rivals && bench != "compare" {
            command.extend(["--features", "rivals"]);
        }
        step(&format!("benchmark {bench}"), &mut cargo(&command))?;
        if bench == "durable" {
            let mut rates =
                cargo(&["run", "--release", "--manifest-path", "harness/sqlbench/Cargo.toml"]);
            step(
                "benchmark of SQL statements",
                rates.args(args.rivals.then_some("--features=rivals")),
            )?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
