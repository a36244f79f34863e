//! Manual recovery after a majority is permanently lost. See `raft::recovery`.

use anyhow::Context;
use cluster::cli::{RecoverArgs, say};
use dlock::ServiceNode;

pub(crate) fn run(left: &RecoverArgs) -> anyhow::Result<()> {
    let (data, id, members) = left.node_of::<ServiceNode>()?;
    let survivor =
        ServiceNode::survivor(data, id, members).with_context(|| data.display().to_string())?;
    let survey = survivor.survey();
    let (term, index) = left.log_end((survey.last.term.get(), survey.last.index.get()))?;
    // Reconfigure before printing, so that a closed standard output cannot abort the recovery.
    let recover = |keep| {
        let prepared = ServiceNode::prepare_recovery(survivor, keep)?;
        let (known, next) = (survey.configuration.nodes(), prepared.term().get());
        left.recover(known, (term, index), next, || anyhow::Ok(prepared.commit()?))
    };
    let gone_on = Some(left.go_on_with()).filter(|it| !it.is_empty()).map(recover).transpose()?;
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
