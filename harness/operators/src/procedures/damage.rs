//! "A damaged log"

use cluster::Rng;
use machines::Tree;
use platform::thread::sleep;

use super::machines::{add, pick_member};
use crate::operator::{Operator, Stalled};
use crate::site::{DATA, Host, SECOND};

/// Damages a file of a stopped node, and starts the node. The repair follows the node's advice.
pub(super) fn replace_damaged(operator: &mut Operator) -> Result<(), Stalled> {
    let (site, (_, host)) = (operator.site.clone(), pick_member(operator));
    if site.members().len() < 3 {
        return add(operator);
    }
    // While a node is down, the damaged node and one other node have the only copies of new writes.
    let others = Vec::from_iter(site.members().into_values().filter(|&it| it != host));
    let stopped = if others.len() == 2 && operator.coin() { &others[..] } else { &[] };
    for &other in stopped {
        site.stop(other);
        sleep(3 * SECOND);
    }
    // After a crash, damage at the end of the log would look like an unfinished write.
    if site.stop(host) {
        let mut files = Vec::new();
        site.machine(host)
            .copy(DATA)
            .into_iter()
            .for_each(|it| collect(DATA.to_owned(), it, &mut files));
        let (path, bytes) = files.swap_remove(operator.rng.index(files.len()));
        let what = if operator.rng.below(4) == 0 {
            let at = operator.rng.index(bytes.len());
            site.machine(host).spoil(&path, at);
            site.host(host, |it| it.has_bad_sector = true);
            format!("has a bad sector at byte {at}")
        } else {
            let (what, damaged) = damage(bytes, is_log(&path), &mut operator.rng);
            site.machine(host).put(&path, damaged.map(Tree::File).as_ref());
            what
        };
        site.note(format_args!("# fault: {path} on db-{host} {what}"));
    }
    operator.has_erred = true;
    for &host in [host].iter().chain(stopped) {
        site.start(host, &site.host(host, |it| it.right_line.clone()));
        sleep(3 * SECOND);
    }
    let is_ready = operator.await_ready(host);
    // A bad sector in unused space would otherwise strike during a later step.
    let is_noticed = |host: &Host| {
        host.refusal
            .as_ref()
            .is_some_and(|it| it.contains("I/O error") || it.contains("Input/output"))
    };
    if site.host(host, |it| !is_noticed(it) && std::mem::take(&mut it.has_bad_sector)) {
        site.note(format_args!("# the disk of db-{host} repairs the sector"));
        site.machine(host).remap();
    }
    is_ready
}

/// Returns `true` for the files of the node's log and of its simulated table.
fn is_log(path: &str) -> bool {
    path.contains("/journal/") || path.contains("/table/")
}

/// Adds the files with data in `tree` to `files`. A segment of the log counts three times.
fn collect(path: String, tree: Tree, files: &mut Vec<(String, Vec<u8>)>) {
    match tree {
        Tree::Directory(entries) => entries
            .into_iter()
            .for_each(|(name, it)| collect(format!("{path}/{}", name.display()), it, files)),
        Tree::File(bytes) if bytes.iter().any(|&it| it != 0) && !path.contains("/.") => {
            let count = if is_log(&path) { 3 } else { 1 };
            files.extend(std::iter::repeat_n((path, bytes), count));
        }
        _ => {}
    }
}

/// Returns a description of the damage, and the new contents.
fn damage(mut bytes: Vec<u8>, is_log: bool, rng: &mut Rng) -> (String, Option<Vec<u8>>) {
    let used = Vec::from_iter((0..bytes.len()).filter(|&at| bytes[at] != 0));
    let at = used[rng.index(used.len())];
    let what = match rng.below(if is_log { 5 } else { 3 }) {
        0 => {
            bytes[at] ^= 0x80;
            format!("has a wrong bit at byte {at}")
        }
        1 => {
            bytes.chunks_mut(512).nth(at / 512).expect("a sector").fill(0);
            format!("has zeros in the sector of byte {at}")
        }
        2 => return ("is emptied".to_owned(), Some(Vec::new())),
        3 => return ("is deleted".to_owned(), None),
        _ => {
            bytes.truncate(at);
            format!("is truncated to {at} bytes")
        }
    };
    (what, Some(bytes))
}
