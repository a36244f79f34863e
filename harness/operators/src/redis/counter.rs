//! An application whose scripts and commands contend for one counter, through several nodes at once.

use std::collections::BTreeSet;

use cluster::Rng;
use platform::thread::sleep;

use super::connection::{Connection, Frame};
use crate::site::{SECOND, Site};

/// Increments a key with a read and a write, which is correct only if scripts are atomic.
const SCRIPT: &str = "EVAL redis.call('SET',KEYS[1],1+(redis.call('GET',KEYS[1])or(0)));\
    return(0+redis.call('GET',KEYS[1])) 1";

pub(crate) fn count(site: &Site) -> ! {
    let mut rng = Rng::from_seed(platform::random());
    loop {
        let connections = (0..4).filter_map(|_| Connection::to_any_node(site, &mut rng)).collect();
        contend(site, connections, &mut rng);
        sleep(rng.span(2 * SECOND..=10 * SECOND));
    }
}

/// Checks that the increments of a new counter return distinct numbers, and that a refused increment has no effect.
/// Returns the errors.
pub(crate) fn contend(site: &Site, mut connections: Vec<Connection>, rng: &mut Rng) -> Vec<String> {
    let key = format!("counter-{:x}", rng.next());
    let (mut errors, mut most, mut seen) = (Vec::new(), 0, BTreeSet::new());
    for _ in 0..2 {
        most += 2 * connections.len() as i64;
        let mut draw = |_| format!("{} {key}", if rng.below(4) == 0 { "INCR" } else { SCRIPT });
        connections.retain_mut(|it| it.send(&[(); 2].map(&mut draw)).is_ok());
        let mut replies = Vec::new();
        connections.retain_mut(|it| {
            it.receive(2)
                .map(|two| replies.extend(two))
                .map_err(|it| errors.push(it.to_string()))
                .is_ok()
        });
        for reply in replies {
            match reply {
                Frame::Integer(count) if seen.insert(count) => site.ledger().successes += 1,
                Frame::Error(text) if text.starts_with("UNKNOWN") => errors.push(text),
                Frame::Error(text) if text.contains("nothing was done") => {
                    most -= 1;
                    errors.push(text);
                }
                reply => site
                    .ledger()
                    .fail("a script is not atomic", format!("{reply:?} after {seen:?}")),
            }
        }
    }
    if seen.last() > Some(&most) {
        site.ledger()
            .fail("a script is not atomic", format!("{most} increments returned {seen:?}"));
    }
    errors
}
