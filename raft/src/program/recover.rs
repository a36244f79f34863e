//! Manual recovery for a cluster that has permanently lost its majority or cannot start. See `raft::recovery`.

use std::path::Path;

use anyhow::{Context, anyhow};
use cluster::cli::{RecoverArgs, SkipOutcome, say};
use raft::protocol::Raft;
use raft::recovery::{SkipError, Skipped, Survey, Survivor, skip};
use raft::{Config, LogIndex};

use crate::program::map::Map;

#[derive(clap::Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    left: RecoverArgs,
    /// Delete the write at this index from the log, even if it was acknowledged to a client. This is a last resort for
    /// a command that no build can read: first try the build that wrote it. Repeat this on every node
    #[arg(long, value_name = "INDEX", value_parser = index)]
    skip: Option<u64>,
}

/// Parses a log index as a number, or as error messages print it: `i103`.
fn index(text: &str) -> Result<u64, std::num::ParseIntError> {
    text.trim_prefix(['i', 'I']).parse().map(std::num::NonZero::get)
}

/// The finding after `--skip` that the operator must compare between the nodes.
const IN_SNAPSHOT: &str = "this node's snapshot includes the entry's effect: before you start any node, see \"A command \
    that no node can read\" in the manual";
const WITNESS: &str = "this node is a witness, which stores no commands: start it unchanged";
const LAGS: &str = "if the index is right, this node only lags: start it unchanged, and never recover the cluster from it";

pub(crate) fn run(Recover { left, skip: skipped }: &Recover) -> anyhow::Result<()> {
    let (data, id, members) = left.node_of::<Raft<Map>>()?;
    let open = || {
        Survivor::open(data, id, members.clone(), &Config::new(Map::default())).with_context(|| {
            let data = data.display();
            format!("cannot read {data} (the data of your own program needs `raft::recovery`)")
        })
    };
    if let Some(index) = skipped.map(LogIndex::new) {
        let survey = || Ok(open()?.survey());
        let skipped = left.skip(index.get(), || delete(data, index, survey))?;
        report(index, &skipped.with_context(|| data.display().to_string())?)?;
    }
    let survivor = open()?;
    let survey = survivor.survey();
    let (term, index) = left.log_end((survey.last.term.get(), survey.last.index.get()))?;
    // Recover before printing anything, so that a failure to print cannot keep the cluster down.
    let recover = |keep| {
        let prepared = survivor.prepare(keep)?;
        let (known, next) = (survey.configuration.nodes(), prepared.term().get());
        left.recover(known, (term, index), next, || anyhow::Ok(prepared.commit()?))
    };
    let gone_on = Some(left.go_on_with()).filter(|it| !it.is_empty()).map(recover).transpose();
    say!("{} knows term {}", survey.node, survey.term)?;
    say!("its log ends at i{index}@t{term}")?;
    say!("known to be committed: {}, where its snapshot ends", survey.committed)?;
    say!("its configuration is {} ({})", survey.configuration, survey.configured_at)?;
    if let Some(configuration) = gone_on? {
        say!("from now on with {configuration}")?;
        say!("start these nodes, and then add machines with empty directories and `--join`")?;
    } else if !survey.votes_here() {
        say!(
            "its disk has no vote in that configuration: omit it from --survivors, unless it is a learner or has the latest log"
        )?;
    }
    Ok(())
}

/// Deletes the entry at `index`. `survey` can read the log only afterwards.
fn delete(
    data: &Path,
    index: LogIndex,
    survey: impl Fn() -> anyhow::Result<Survey>,
) -> (SkipOutcome, anyhow::Result<Skipped>) {
    let is_witness = |it: &Survey| it.configuration.witnesses().contains(&it.node);
    let (outcome, error) = match skip::<Map>(data, index) {
        Ok(mut skipped) => {
            let outcome = match skipped.is_in_snapshot {
                _ if survey().is_ok_and(|it| is_witness(&it)) => SkipOutcome::Lacking,
                true => SkipOutcome::Kept,
                false => SkipOutcome::Deleted,
            };
            skipped.is_in_snapshot = outcome == SkipOutcome::Kept;
            return (outcome, Ok(skipped));
        }
        Err(error @ SkipError::NoEntry { .. }) => {
            let (outcome, reason, last) = match survey() {
                Ok(it) if it.last.index < index => (SkipOutcome::Lacking, LAGS, it.last),
                Ok(it) if is_witness(&it) => (SkipOutcome::Lacking, WITNESS, it.last),
                Ok(it) => (SkipOutcome::Kept, IN_SNAPSHOT, it.last),
                Err(error) => return (SkipOutcome::Failed, Err(error)),
            };
            (outcome, anyhow!("{error}, which ends at {last:?}; {reason}"))
        }
        Err(error @ (SkipError::Configuration { .. } | SkipError::Session { .. })) => {
            (SkipOutcome::Kept, error.into())
        }
        Err(error @ (SkipError::Open(_) | SkipError::Store(_) | SkipError::Unmovable { .. })) => {
            (SkipOutcome::Failed, error.into())
        }
        Err(error) => (SkipOutcome::Interrupted, error.into()),
    };
    (outcome, Err(error))
}

fn report(index: LogIndex, skipped: &Skipped) -> anyhow::Result<()> {
    say!(
        "deleted the entry at {index}: if it was an acknowledged write, that write is lost, and later commands apply \
         without it"
    )?;
    say!("repeat this on every node before you start any, or the nodes will refuse each other")?;
    say!(
        "the original journal is in {}: to undo this before any node starts, restore it, and remove the lines of this and all \
         later skips from the file `skipped`",
        skipped.backup.display()
    )?;
    if skipped.is_in_snapshot {
        say!("{IN_SNAPSHOT}")?;
    }
    Ok(())
}
