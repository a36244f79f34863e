use super::*;
use crate::net::id::Incarnation;
use crate::net::identity::marks::Identity;

#[test]
fn matching_peer_with_data_outweighs_other_settings_but_not_other_lineages() {
    let settings = vec![("mode", "own".to_owned())];
    let admission =
        Admission::new(NodeId::new(1), settings, (None, false), Planted::default(), |_| {});
    let admit = |peer, mode: &str, ancestry| {
        let settings = vec![("mode".to_owned(), mode.to_owned())];
        let theirs = Declaration { settings, own: None, yours: Vec::new(), ancestry };
        let boot = BootId { incarnation: Incarnation::first(), nonce: 0 };
        admission.admit(NodeId::new(peer), boot, Some(&theirs), None).is_ok()
    };
    assert!(!admit(2, "other", Ancestry::Original) && !admit(3, "other", Ancestry::Original));
    assert!(admit(4, "own", Ancestry::Undecided { is_joining: false }));
    let others = [2, 3].map(NodeId::new);
    assert!(admission.outvoted(&others, 2).is_some());
    assert!(admit(4, "own", Ancestry::Original));
    assert!(admission.outvoted(&others, 2).is_none());
    let restored = Ancestry::Restored(Lineage::random());
    assert!(!admit(2, "own", restored) && !admit(3, "own", restored));
    assert_eq!(admission.outvoted(&others, 2).map(|it| it.field), Some("lineage"));
    assert!(admission.outvoted(&others[..1], 2).is_none(), "the real n3 is connected");
}

#[test]
fn lists_may_differ_between_nodes_with_data_if_either_has_stored_its_voters() {
    let node = |id: u32, is_empty, has_stored| {
        let directory = tempfile::tempdir().unwrap();
        let boot = BootId { incarnation: Incarnation::first(), nonce: 0 };
        let disk = Arc::new(Disk::boot(directory.path(), boot, is_empty).unwrap());
        if has_stored {
            disk.note_stored_voters().unwrap();
        }
        let (settings, disk) = (vec![(NODES_SETTING, id.to_string())], (Some(disk), false));
        Admission::new(NodeId::new(id), settings, disk, Planted::default(), |_| {})
    };
    for (has_stored, is_other_empty) in [(false, false), (true, false), (true, true)] {
        let (one, other) = (node(1, false, has_stored), node(2, is_other_empty, false));
        for (to, from) in [(&one, &other), (&other, &one)] {
            let compared = to.compare_settings(from.here, &from.declare(to.here).unwrap());
            assert_eq!(compared.is_ok(), has_stored && !is_other_empty, "{compared:?}");
        }
    }
}

#[test]
fn replacement_receives_a_lineage_that_is_created_during_its_first_handshake() {
    let boot = BootId { incarnation: Incarnation::first(), nonce: 0 };
    let node = |id: u32, is_empty| {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(Disk::boot(directory.path(), boot, is_empty).unwrap());
        let (id, own) = (NodeId::new(id), (Some(Arc::clone(&disk)), true));
        (Admission::new(id, Vec::new(), own, Planted::default(), |_| {}), disk, directory)
    };
    let ((member, stored, _first), (replacement, new, _second)) = (node(1, false), node(2, true));
    stored.observe(replacement.here, Identity::new(7, true).begin(boot));
    let admit = |to: &Admission, from: &Admission| {
        to.admit(from.here, boot, from.declare(to.here).as_ref(), None).unwrap();
    };
    admit(&replacement, &member);
    let named = Origin::Founded(Lineage::random());
    stored.decide(|_| Some(named)).unwrap();
    admit(&member, &replacement);
    admit(&replacement, &member);
    assert_eq!(new.origin(), named);
}

#[test]
fn only_an_empty_disk_stores_the_version_of_its_reused_id() {
    let boot = BootId { incarnation: Incarnation::first(), nonce: 0 };
    let node = |id: u32, directory: &std::path::Path, is_empty| {
        let disk = (Some(Arc::new(Disk::boot(directory, boot, is_empty).unwrap())), true);
        Admission::new(NodeId::new(id), Vec::new(), disk, Planted::default(), |_| {})
    };
    for (is_empty, expected) in [(true, 7), (false, 0)] {
        let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (member, other) = (node(1, first.path(), false), node(2, second.path(), is_empty));
        let named = Origin::Founded(Lineage::random());
        member.disk().unwrap().decide(|_| Some(named)).unwrap();
        member.set_reused([(other.here, 7)].into());
        other.admit(member.here, boot, member.declare(other.here).as_ref(), None).unwrap();
        let restarted = Disk::boot(second.path(), boot, false).unwrap();
        assert_eq!((restarted.origin(), restarted.reused_at()), (named, expected));
    }
}

#[test]
fn only_a_disk_that_the_marks_would_not_stop_is_a_double() {
    let (directory, peer) = (tempfile::tempdir().unwrap(), NodeId::new(2));
    let boot = BootId { incarnation: Incarnation::first(), nonce: 0 };
    let disk = Arc::new(Disk::boot(directory.path(), boot, true).unwrap());
    let [former, listed, unknown] = [1, 2, 3].map(|id| Identity::new(id, true).begin(boot));
    disk.observe(peer, former);
    disk.observe(peer, listed);
    for tracks_disks in [false, true] {
        let disk = (Some(Arc::clone(&disk)), tracks_disks);
        let admission =
            Admission::new(NodeId::new(1), Vec::new(), disk, Planted::default(), |_| {});
        for (mark, expected) in [(listed, false), (former, tracks_disks), (unknown, true)] {
            let theirs = Declaration { own: Some(mark), ..admission.declare(peer).unwrap() };
            assert_eq!(admission.is_double(peer, Some(&theirs), Some(listed)), expected);
            assert!(!admission.is_double(peer, Some(&theirs), None));
        }
    }
}
