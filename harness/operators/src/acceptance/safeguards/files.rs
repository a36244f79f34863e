//! Checks how a node reads the small files in its directory after an editor or a fault has changed them.

use anyhow::{Context, bail};
use machines::Tree;

use super::{Outcome, Tester};
use crate::site::DATA;

/// The files that a node has once its roster has changed.
const FILES: [&str; 4] = ["passport", "identity", "origin", "roster"];

/// A node must accept its files as editors save them. It must refuse a damaged file by name, and start once the file is back.
pub(super) fn check(tester: &mut Tester) -> Outcome {
    let (site, members) = (tester.site.clone(), tester.found(3)?);
    let (id, host) = members[0];
    tester.expect(&format!("members add {id}={}", site.address(host)), 0, &[])?;
    tester.await_health()?;
    site.stop(host);
    let (machine, disk) = (site.machine(host), site.disk_id(host));
    for name in FILES {
        let path = format!("{DATA}/{name}");
        let Tree::File(bytes) =
            machine.copy(&path).with_context(|| format!("{path} is missing"))?
        else {
            bail!("{path} is a directory");
        };
        let text = String::from_utf8(bytes)?;
        let damaged = [Vec::new(), vec![0; text.len()], vec![0xFF; 40], b"<html>\n".to_vec()];
        let damaged = damaged[tester.rng.index(damaged.len())].clone();
        site.note(format_args!(
            "# {path} on db-{host} becomes {:.20?}",
            String::from_utf8_lossy(&damaged)
        ));
        machine.put(&path, Some(&Tree::File(damaged)));
        tester.expect_refusal(host, &site.listing_line(id), &[&path])?;
        let saved = [
            text.replace('\n', "\r\n"),
            format!("\u{feff}{text}"),
            format!("{text}\n"),
            text.trim_end().to_owned(),
        ];
        let saved = saved[tester.rng.index(saved.len())].clone();
        site.note(format_args!("# {path} on db-{host} is saved as {saved:?}"));
        machine.put(&path, Some(&Tree::File(saved.into())));
    }
    tester.start_listed(&members[..1]);
    tester.await_health()?;
    site.check_disk_id(host, disk);
    Ok(())
}
