//! Manual recovery after a majority is permanently lost. See `raft::recovery`.

use anyhow::Context;
use cluster::cli::{RecoverArgs, say};
use dlock::ServiceNode;

pub(crate) fn run(left: &RecoverArgs) -> anyhow::Result<()> {
    let (data, id, members) = left.node_of::<ServiceNode>()?;
    let open = || {
        ServiceNode::survivor(data, id, members.clone()).with_context(|| data.display().to_string())
    };
    let survivor = open()?;
    let survey = survivor.survey();
    let (term, index) = left.log_end((survey.last.term.get(), survey.last.index.get()))?;
    // Reconfigure before printing, so that a closed standard output cannot abort the recovery.
    let gone_on = left.recover(survey.configuration.nodes(), |keep| {
        anyhow::Ok(ServiceNode::recover(survivor, keep)?)
    })?;
    if gone_on.is_some() {
        left.record((term, index), open()?.survey().term.get())?;
    }
    say!("the log of {id} ends at i{index}@t{term}")?;
    say!("its configuration is {}", survey.configuration)?;
    if let Some(configuration) = gone_on {
        say!("from now on with {configuration}")?;
        say!("start the nodes only after the old cluster has been down for the longest TTL")?;
        say!("then add machines with empty directories and `--join`")?;
    } else if !survey.votes_here() {
        say!("its disk has no vote there: keep it only if its log is the most up to date")?;
    }
    Ok(())
}
