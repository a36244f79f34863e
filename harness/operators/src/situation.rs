//! Puts the cluster into a [`Situation`] before a procedure, and ends it afterwards.

use std::sync::Arc;

use cluster::Rng;
use platform::thread::sleep;

use crate::operator::{Operator, Stalled};
use crate::plan::{Procedure, Rarity, Situation};
use crate::procedures::{ALERT, add_spare, lose, renew};
use crate::program::Program;
use crate::site::{HostId, Id, Site};

/// The node that is unavailable, or is a spare.
pub(crate) struct Bystander {
    situation: Situation,
    id: Id,
    host: HostId,
    second_spare: Option<(Id, HostId)>,
    operator: Operator,
}

impl Bystander {
    pub(crate) fn new(site: &Arc<Site>, situation: Situation, rng: Rng) -> Result<Self, Stalled> {
        let mut operator = Operator::new(site, rng, None);
        let members = Vec::from_iter(site.members());
        let (id, host) = match situation.is_degraded() {
            true => members[operator.rng.index(members.len())],
            false => add_spare(&mut operator)?,
        };
        site.note(format_args!("# situation: {situation:?}, for n{id} on db-{host}"));
        match situation {
            Situation::Down => _ = site.stop(host),
            Situation::Hung => {
                site.host(host, |it| it.process.iter().for_each(|it| it.set_frozen(true)));
            }
            Situation::Unrenewed => {
                site.stop(host);
                site.empty(host);
                operator.start(host, &site.listing_line(id));
            }
            Situation::Spare => {}
            Situation::LostSpare => lose(site, host, false),
        }
        let has_second = situation == Situation::Spare && operator.coin();
        let second_spare = has_second.then(|| add_spare(&mut operator)).transpose()?;
        sleep(ALERT);
        Ok(Self { situation, id, host, second_spare, operator })
    }

    /// Returns `true` if the manual says that `procedure` may need this node.
    pub(crate) fn may_block(&self, procedure: Procedure) -> bool {
        use Procedure::*;
        match (self.situation, self.operator.site.program) {
            (Situation::Spare, _) => false,
            // A join, a change of the layout and a rebuild need all listed nodes, and so does the first change of `bully`.
            (Situation::LostSpare, Program::Quorum) => ![Restart, Readdress].contains(&procedure),
            // Without the node that it changes, a cluster of two has no majority of the listed nodes.
            (Situation::LostSpare, _) => {
                procedure != Restart && self.operator.site.members().len() < 3
            }
            // With R = N, no node is ready while a replica is down.
            _ if self.operator.site.rarity == Some(Rarity::SingleCopy) => true,
            (_, Program::Bully | Program::Quorum) => procedure != Restart,
            (Situation::Unrenewed, _) if procedure == Restart => true,
            // The other procedures take a further member down, or may name this node.
            _ => ![Restart, Add, Remove, Swap].contains(&procedure),
        }
    }

    /// Brings the member back, unless the procedure has replaced it. A spare is removed instead.
    pub(crate) fn dismiss(self) -> Result<(), Stalled> {
        let Self { situation, id, host, second_spare, mut operator } = self;
        let site = Arc::clone(&operator.site);
        if !situation.is_degraded() {
            for (id, host) in [(id, host)].into_iter().chain(second_spare) {
                operator.command(0, &format!("members forget {id}"))?;
                if situation == Situation::Spare {
                    site.stop(host);
                }
            }
            return Ok(());
        }
        if situation == Situation::Unrenewed {
            return if site.members().contains_key(&id) {
                renew(&mut operator, id)
            } else {
                Ok(())
            };
        }
        let (process, is_gone, line) =
            site.host(host, |it| (it.process.clone(), it.is_lost, it.right_line.clone()));
        site.note(format_args!("# the situation of db-{host} ends"));
        match process {
            _ if is_gone => {}
            Some(process) => process.set_frozen(false),
            None if site.members().get(&id) == Some(&host) => site.start(host, &line),
            None => {}
        }
        Ok(())
    }
}
