//! Lua scripts, executed as optimistic transactions.
//!
//! A script runs on the node that received it, against a small private map that holds the keys it accesses. The keys
//! that it reads are watched, and its writes become one log entry, as with a client's `WATCH`, `MULTI` and `EXEC`. If a
//! watched key was modified in the meantime, the script runs again. The log therefore never contains a script, and
//! other nodes never wait for a script.
//!
//! Scripts that arrive together form one transaction, and run one after another against the same private map. A
//! transaction that conflicts [reserves](crate::program::map::reservations) its keys, so that other writers let it commit.
//!
//! Lua runs in child processes. Its library functions cannot be interrupted, and some recurse without a bound, so
//! killing the process is the only way to enforce the time and stack limits.

mod bit;
mod cache;
mod convert;
mod effects;
mod interpreter;
mod json;
mod limits;
mod position;
mod protocol;
mod queue;
mod sandbox;
mod transaction;
mod view;
mod workers;

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bytes::Bytes;
use resp::{Answer, Command, Pipeline, Reply, TypedCommand};

use super::{Access, Kind, TIMEOUT, TIMEOUT_MIN, batch_bytes_max, kind};
use cache::Cache;
pub(crate) use interpreter::serve;
use protocol::{Job, Order, Report};
use queue::Queue;
use transaction::Transaction;
pub(crate) use workers::SUBCOMMAND;
use workers::Workers;

/// The maximum size of the keys and values that a script may read, in bytes. The same limit applies to the zero padding
/// that `SETRANGE` adds.
const DATA_MAX: usize = 32 << 20;
/// A script is not started if its client has already waited this long. Otherwise every queued script would get the
/// minimum timeout, and the commands behind them could wait indefinitely.
const QUEUED_MAX: Duration = Duration::from_millis(1500);
/// The maximum number of scripts that a thread takes from its clients at once.
const BATCH_MAX: usize = 512;

/// Serves `EVAL`, `EVALSHA` and `SCRIPT`.
#[derive(Default)]
pub(super) struct Scripts {
    cache: Cache,
    workers: Workers,
    queue: Queue,
    /// Whether the last batch had writes, which predicts whether the next batch can conflict.
    expects_writes: AtomicBool,
}

impl Scripts {
    /// Executes `SCRIPT LOAD script`, `SCRIPT EXISTS digest …`, `SCRIPT FLUSH` or `SCRIPT KILL`.
    pub(super) fn manage(
        &self,
        access: &Access<'_>,
        command: TypedCommand,
    ) -> Result<Reply, Reply> {
        match command {
            TypedCommand::ScriptLoad(source) => {
                let (deadline, source) = (deadline(access)?, Bytes::from(source));
                let mut worker = self.workers.take()?;
                let report = worker.ask(&Order::Compile(source.clone()), deadline)?;
                self.workers.put_back(worker);
                if let Report::Done(results, _) = report
                    && let [Err(error)] = &results[..]
                {
                    return Err(Reply::Error(error.clone()));
                }
                Ok(Reply::Bytes(self.cache.add(source).into_bytes()))
            }
            TypedCommand::ScriptExists(digests) => {
                let known =
                    |digest: &Vec<u8>| Reply::Integer(self.cache.get(digest).is_some().into());
                Ok(Reply::Array(digests.iter().map(known).collect()))
            }
            TypedCommand::ScriptFlush => {
                self.cache.clear();
                Ok(Reply::Ok)
            }
            // Scripts are stopped at their time limit, so a script never blocks the node.
            TypedCommand::ScriptKill => {
                Err(Reply::Error("NOTBUSY No scripts in execution right now.".into()))
            }
            _ => Err(Reply::err("this command is not supported")),
        }
    }

    /// Executes one or more of the `EVAL` and `EVALSHA` commands at the front of `pipeline`.
    pub(super) fn eval(&self, access: &Access<'_>, pipeline: &mut Pipeline<()>) {
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        let scripts = pipeline.waiting().take_while(|next| kind(next) == Kind::Script);
        let mut refusal = None;
        for command in scripts.take(platform::limit("scripts per batch", BATCH_MAX, 1..=4)) {
            match self.job(command) {
                Ok(job) => {
                    bytes += job.source.len();
                    jobs.push(job);
                }
                Err(refused) => refusal = Some(refused),
            }
            if refusal.is_some() || bytes >= batch_bytes_max() {
                break;
            }
        }
        // A later command is examined again after the batch, which may add its script to the cache.
        if let Some(refused) = refusal.filter(|_| jobs.is_empty()) {
            return answer(pipeline, vec![refused.into()]);
        }
        execute(access, &jobs, pipeline);
    }

    fn job(&self, command: &Command) -> Result<Job, Reply> {
        let Command::Own { name, args } = command else { return Err(Reply::syntax_error()) };
        let TypedCommand::Eval(eval) = TypedCommand::parse(name, args.clone())? else {
            return Err(Reply::syntax_error());
        };
        let source = match eval.by_digest {
            true => self.cache.get(&eval.script).ok_or_else(Reply::no_script)?,
            false => eval.script.into(),
        };
        let keys = eval.keys.into_iter().map(Bytes::from).collect();
        let args = eval.args.into_iter().map(Bytes::from).collect();
        Ok(Job { source, is_cached: eval.by_digest, keys, args })
    }
}

/// Executes and answers a non-empty prefix of `jobs`, which are the commands at the front of `pipeline`.
fn execute(access: &Access<'_>, jobs: &[Job], pipeline: &mut Pipeline<()>) {
    let mut turn = access.scripts.queue.join(jobs, access.since);
    if let Some(answers) = turn.wait() {
        return answer(pipeline, answers);
    }
    let begun = platform::now();
    match Transaction::new(access).run(jobs.to_vec(), || turn.adopt()) {
        Ok(answers) => answer(pipeline, turn.finish(answers)),
        Err(error) if jobs.len() == 1 && !turn.has_adopted() => {
            answer(pipeline, vec![error.into()]);
        }
        // Run the scripts separately, so that an exceeded limit fails only the script that exceeds it.
        Err(_) => {
            turn.finish(Vec::new());
            // The aborted batch does not count towards a script's time limit.
            let since = access.since + platform::since(begun).min(transaction::BATCH_TIMEOUT);
            let (access, begun) = (&Access { since, ..access.refreshed() }, platform::now());
            for (number, job) in jobs.iter().enumerate() {
                // The remaining scripts get a new time limit in the next turn.
                if pipeline.is_full() || number > 0 && platform::since(begun) >= resp::TURN_MAX {
                    break;
                }
                let answers = Transaction::new(access).run(vec![job.clone()], Vec::new);
                answer(pipeline, answers.unwrap_or_else(|error| vec![error.into()]));
            }
        }
    }
}

fn answer(pipeline: &mut Pipeline<()>, answers: Vec<Answer>) {
    // Take all commands first, because none can be taken once the reply buffer is full.
    for _ in &answers {
        pipeline.take();
    }
    answers.into_iter().for_each(|answer| pipeline.answer(answer));
}

/// Returns the deadline for a script that is about to start.
fn deadline(access: &Access<'_>) -> Result<Instant, Reply> {
    if platform::since(access.since) > QUEUED_MAX {
        let what = "TRYAGAIN the script waited too long for other commands; nothing was done";
        return Err(Reply::Error(what.to_owned()));
    }
    Ok((access.since + TIMEOUT).max(platform::now() + TIMEOUT_MIN))
}

fn too_much_data() -> Reply {
    Reply::err(format_args!("script uses too much data, expected at most {DATA_MAX} bytes"))
}
