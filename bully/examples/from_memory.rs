//! The core of the Bully algorithm, without messages, timeouts or majorities. Short enough to memorize.

struct Cluster {
    is_up: [bool; 5],
    leader: Option<usize>,
}

impl Cluster {
    /// Runs an election after node `id` has lost contact with the leader.
    fn elect(&mut self, id: usize) {
        // Check whether any higher node is alive.
        let answer = (id + 1..self.is_up.len()).find(|&higher| self.is_up[higher]);
        match answer {
            // A higher node is alive, so that node takes over the election.
            Some(higher) => self.elect(higher),
            // No higher node is alive, so become the leader and announce it.
            None => self.leader = Some(id),
        }
    }
}

fn main() {
    let mut cluster = Cluster { is_up: [true; 5], leader: None };
    cluster.elect(0);
    assert_eq!(cluster.leader, Some(4), "the highest node wins, whichever node starts");

    cluster.is_up[4] = false;
    cluster.elect(1);
    assert_eq!(cluster.leader, Some(3), "the next highest node takes over");

    cluster.is_up[4] = true;
    cluster.elect(4);
    assert_eq!(cluster.leader, Some(4), "the highest takes the lead back");
}
