//! "An old copy of a directory" and "A directory of another cluster"

use anyhow::ensure;
use machines::Tree;
use platform::thread::sleep;

use super::{AGE, Outcome, Tester};
use crate::program::Program;
use crate::site::{DATA, SECOND};

/// Gives a member the directory of an earlier cluster. It must neither serve nor join, even while a member is absent.
pub(super) fn check_foreign(tester: &mut Tester) -> Outcome {
    let (site, (id, earlier)) = (tester.site.clone(), tester.found(3)?[0]);
    let foreign = tester.copy_directory(earlier)?;
    let mut others = tester.found(4)?;
    let (_, host) = others.remove(others.iter().position(|it| it.0 == id).unwrap_or_default());
    site.stop(host);
    let own = tester.copy_directory(host)?;
    tester.put_directory(host, "that of an earlier cluster", &foreign);
    let absent = site.host(others[0].1, |it| it.process.clone());
    let hangs = tester.rng.below(3) == 0;
    if hangs {
        absent.iter().for_each(|it| it.set_frozen(true));
    } else if tester.rng.below(2) == 0 {
        site.stop(others[0].1);
    }
    let start = site.world.elapsed();
    let texts = ["another cluster with the same name", "an empty directory to join"];
    tester.expect_refusal(host, &site.joining_line(id, host), &texts)?;
    let elapsed = site.world.elapsed() - start;
    ensure!(hangs || elapsed < SECOND, "the refusal takes {elapsed:?}");
    absent.iter().for_each(|it| it.set_frozen(false));
    tester.start_listed(&others[..1]);
    if tester.rng.below(3) > 0 {
        site.note("# the earlier cluster ran a release without lineages");
        tester.delete(host, "origin");
        if tester.rng.below(2) == 0 {
            site.note("# before that, this release had started the node without its peers");
            let undecided = Tree::File(b"undecided\n".to_vec());
            site.machine(host).put(&format!("{DATA}/origin"), Some(&undecided));
        }
    }
    // The nodes of `bully` first compare their lists.
    if site.program != Program::Bully {
        tester.expect_refusal(host, &site.listing_line(id), &["belongs to another cluster"])?;
    }
    tester.put_directory(host, "its own", &own);
    tester.start_listed(&[(id, host)]);
    tester.await_health()
}

/// Runs a member in an empty directory for a while. Only a replicated log accepts its original directory afterwards.
pub(super) fn check_return(tester: &mut Tester) -> Outcome {
    let (site, member @ (id, host)) = (tester.site.clone(), tester.found(3)?[0]);
    site.stop(host);
    let own = tester.copy_directory(host)?;
    site.empty(host);
    tester.start_listed(&[member]);
    sleep(AGE);
    site.stop(host);
    tester.put_directory(host, "its own", &own);
    if site.program.has_log() {
        tester.start_listed(&[member]);
        return tester.await_health();
    }
    tester.expect_refusal(host, &site.listing_line(id), &["in another directory since"])?;
    tester.replace(member)
}

/// Deletes the file `identity` on one node, which its peers must refuse, and then on all nodes.
pub(super) fn check_identity(tester: &mut Tester) -> Outcome {
    let members = tester.found(3)?;
    let (id, host) = members[0];
    tester.site.stop(host);
    tester.delete(host, "identity");
    tester.expect_refusal(host, &tester.site.listing_line(id), &["run in another directory"])?;
    tester.stop_all(&members[1..]);
    members.iter().for_each(|it| tester.delete(it.1, "identity"));
    tester.start_listed(&members);
    tester.await_health()
}
