//! Checks how long the candidates of `bully run --candidates` lead, and how soon they succeed each other.

use std::time::Duration;

use anyhow::{Context, ensure};
use bully::{Candidate, CandidateError, Guard, VALUE_MAX};
use cluster::NodeId;
use cluster::call::Caller;
use platform::thread::sleep;

use super::{Outcome, Tester, same};
use crate::site::{Id, SECOND, Site};

/// The site's `--timeout`.
const TIMEOUT: Duration = SECOND;
/// The time within which a candidate must lead if no lease is in its way. Its node may first wait for higher nodes.
const ELECTION_MAX: Duration = Duration::from_secs(3);

pub(super) fn check(tester: &mut Tester) -> Outcome {
    let ((first, _), (second, _)) = (tester.any_member(), tester.any_member());
    tester.site.note(format_args!("# candidates campaign at n{first} and n{second}"));
    let token = tester.apply(move |site, _| check_succession(site, first))?;
    // The application exits without resigning, so its lease must expire.
    let crashed = tester.apply(move |site, _| {
        let guard = elect(&candidate(site, first)?, ELECTION_MAX)?;
        Ok(Box::leak(Box::new(guard)).token().get())
    })?;
    sleep(2 * TIMEOUT);
    same("the leaders without a candidate", tester.total("cluster_leader"), 0)?;
    let last = tester.apply(move |site, _| {
        let guard = elect(&candidate(site, second)?, ELECTION_MAX)?;
        let token = guard.token().get();
        Ok(guard.resign().wait().map(|()| token)?)
    })?;
    let tokens = [token, crashed, last];
    ensure!(tokens.is_sorted_by(|a, b| a < b), "successive leaders have the tokens {tokens:?}");
    Ok(())
}

fn candidate(site: &Site, id: Id) -> Outcome<Candidate> {
    Ok(Candidate::new(Caller::over(site.connect(&site.contacts(0))?), NodeId::new(id)))
}

fn elect(candidate: &Candidate, timeout: Duration) -> Outcome<Guard> {
    let elected = candidate.campaign().wait_for(timeout);
    Ok(elected.with_context(|| format!("a candidate does not lead within {timeout:?}"))??)
}

/// Lets one candidate lead for several leases while another waits at its node. Returns the token of the second.
fn check_succession(site: &Site, id: Id) -> Outcome<u64> {
    let (first, longest) = (candidate(site, id)?, "v".repeat(VALUE_MAX));
    let guard = elect(&first.clone().with_value(&longest), ELECTION_MAX)?;
    let mut waiting = candidate(site, id)?.campaign();
    same("the end of an undisturbed leadership", guard.lost().wait_for(4 * TIMEOUT), None)?;
    ensure!(waiting.wait_for(Duration::ZERO).is_none(), "two candidates lead");
    let refused = guard.publish(format!("{longest}v")).wait();
    same("publishing too long a value", refused, Err(CandidateError::ValueTooLong))?;
    let (token, seen) = (guard.token().get(), first.leader().wait()?.context("no leader")?);
    same("the leader's token and value", (seen.token, seen.value == longest), (token, true))?;
    guard.resign().wait()?;
    let next = waiting.wait_for(TIMEOUT / 2).context("a successor waits for the lease")??;
    let later = next.token().get();
    ensure!(later > token, "the token {later} follows {token}");
    Ok(next.resign().wait().map(|()| later)?)
}
