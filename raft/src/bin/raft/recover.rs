//! What an operator does by hand when a majority is lost for good, or no node starts: see `raft::recovery`.

use anyhow::Context;
use cluster::cli::{RecoverArgs, say};
use raft::recovery::{Survivor, skip};
use raft::{Config, LogIndex};

use crate::map::Map;

#[derive(clap::Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    left: RecoverArgs,
    /// Delete the write at this index from the log, even if it was acknowledged to a client. This is a last resort for a
    /// command that no build can read: first start the build that wrote it. Do the same at every node
    #[arg(long, value_name = "INDEX")]
    skip: Option<u64>,
}

pub(crate) fn run(Recover { left, skip: skipped }: &Recover) -> anyhow::Result<()> {
    let (data, id, members) = left.node()?;
    if let Some(index) = skipped.map(LogIndex::new) {
        let skipped = skip::<Map>(data, index).with_context(|| data.display().to_string())?;
        say!(
            "deleted the entry at {index}: if it was an acknowledged write, that write is lost, and later commands \
             apply without it"
        )?;
        say!(
            "the journal as it was is in {}: to undo this, put it back before any node starts",
            skipped.backup.display()
        )?;
        if skipped.is_in_snapshot {
            say!(
                "but a snapshot here has its effect: where none has, start anew in an empty directory"
            )?;
        }
    }
    let survivor = Survivor::open(data, id, members, &Config::new(Map::default()));
    let survivor = survivor.with_context(|| {
        let data = data.display();
        format!("{data}: expected data of `raft run`; for those of your own program, call `raft::recovery` there")
    })?;
    let survey = survivor.survey();
    // Before anything is told: that nobody can read it must not keep the cluster down.
    let keep = left.go_on_with();
    let gone_on = (!keep.is_empty()).then(|| survivor.go_on_with(keep));
    say!("{} knows term {}", survey.node, survey.term)?;
    say!("its log ends at {:?}", survey.last)?;
    say!("committed for certain: {}", survey.committed)?;
    say!("it is to go on with {} ({})", survey.configuration, survey.configured_at)?;
    if let Some(configuration) = gone_on.transpose()? {
        say!("from now on with {configuration}")?;
        say!("add the lost ones later, by `raft members add`")?;
    } else if !survey.votes_here() {
        say!(
            "its disk has no vote there: unless its log goes furthest, leave it out of --go-on-with"
        )?;
    }
    Ok(())
}
