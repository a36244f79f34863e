//! Tests of adding and removing machines while the cluster runs.

use crate::dev::Dev;
use crate::dev::wait::{eventually, first_port};
use crate::{BULLY, run, start, tempdir};

#[test]
fn joined_node_leads_alone_after_all_initial_nodes_are_forgotten() {
    let (dev, directory) = (Dev::start(BULLY, 12_700), tempdir());
    let [contact, own] =
        [dev.port + 10_000, first_port(12_900)].map(|it| format!("127.0.0.1:{it}"));
    let data = directory.path().to_str().expect("text");
    let join = || {
        start(&[
            "run",
            "--cluster",
            "dev",
            "--id",
            "4",
            "--data",
            data,
            "--join",
            &contact,
            "--listen",
            &own,
        ])
    };
    let ask = |name: &str, words: &[&str]| {
        run(&[&[name, "--cluster", "dev", "--nodes", &own], words].concat())
    };
    let epoch = || {
        eventually("n4 does not lead", || {
            ask("leader", &[]).1.trim().strip_prefix("n4 leads, epoch ")?.parse::<u64>().ok()
        })
    };
    let node = join();
    let first = epoch();
    eventually("some node lacks the new voter", || {
        (ask("voters", &[]).1.matches("n1, n2, n3, n4").count() == 4).then_some(())
    });
    for id in ["1", "2", "3"] {
        eventually("the node is not forgotten", || {
            (ask("members", &["forget", id]).0 == Some(0)).then_some(())
        });
    }
    drop((dev, node));
    let _node = join();
    assert!(epoch() > first);
    let (code, _, said) = ask("members", &["forget", "4"]);
    assert!(code == Some(1) && said.contains("between 1 and 1024 voters"), "{said}");
}
