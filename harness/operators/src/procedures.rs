//! The procedures of `docs/operations.md` and `docs/backups.md`.

mod damage;
mod excision;
mod former;
mod machines;
mod recovery;
mod relisting;
mod restarts;
mod roles;
mod routine;

pub(crate) use self::former::switch_on;
pub(crate) use self::machines::{ALERT, add_spare, lose, renew};
pub(crate) use self::restarts::{found, found_and_add};
use crate::clients::Clients;
use crate::operator::{EARLIER_CLUSTER, Operator, Stalled};
use crate::plan::{Mistake, Procedure};

/// Performs a procedure during which the cluster keeps serving.
pub(crate) fn perform_online(operator: &mut Operator, procedure: Procedure) -> Result<(), Stalled> {
    match procedure {
        Procedure::Restart => machines::restart(operator),
        Procedure::Replace => machines::replace(operator),
        Procedure::Add => machines::add(operator),
        Procedure::Remove => machines::remove(operator),
        Procedure::RemoveLost => machines::remove_lost(operator),
        Procedure::Swap => machines::swap(operator),
        Procedure::Readdress => machines::readdress(operator),
        Procedure::Rebalance => roles::rebalance(operator),
        Procedure::Damage => damage::replace_damaged(operator),
        Procedure::Routine => routine::perform(operator),
        Procedure::Relist
        | Procedure::Excise
        | Procedure::Restore
        | Procedure::Recover
        | Procedure::Recreate => {
            unreachable!("these may stop the cluster")
        }
    }
}

pub(crate) fn perform(
    operator: &mut Operator,
    procedure: Procedure,
    clients: &mut Clients,
) -> Result<(), Stalled> {
    match procedure {
        Procedure::Restart if operator.is_prone_to(Mistake::RecoverNeedlessly) => {
            recovery::recover_needlessly(operator)
        }
        Procedure::Readdress
            if (operator.is_careful() || operator.is_prone_to(Mistake::SwitchOn))
                && !operator.may_stall =>
        {
            match operator.rng.clone().fork(0).below(2) {
                0 => restarts::readdress_all(operator, clients),
                _ => machines::readdress(operator),
            }
        }
        Procedure::Restore | Procedure::Recreate => {
            operator.site.state().is_distinct = false;
            let result = match procedure {
                Procedure::Restore => restarts::restore(operator, clients),
                _ => restarts::recreate(operator, clients),
            };
            // After a mistake, the new cluster may have the earlier one's lineage without knowing its disks.
            for host in operator.site.state().hosts.iter_mut().filter(|_| operator.has_erred) {
                host.copies.retain(|copy| copy.0 != EARLIER_CLUSTER);
            }
            result?;
            operator.site.state().is_distinct = !operator.has_erred;
            Ok(())
        }
        Procedure::Relist => relisting::relist(operator),
        Procedure::Recover => recovery::recover(operator, clients),
        Procedure::Excise => excision::excise(operator, clients),
        _ => perform_online(operator, procedure),
    }
}
