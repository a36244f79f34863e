//! A native `bully` client that removes a voter and adds it again.

use ::bully::{VoterReply, VoterRequest};
use cluster::sim::Sim;
use cluster::{Cluster, Extended, Node, NodeId, Rng};

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::native::{Ended, NativeClient, Question, broken};

/// The chance per turn that a removal begins, or that the removed node begins to return, in parts per million.
const CHANGE_PPM: u32 = 50_000;

#[derive(Default)]
pub(crate) struct VoterClient {
    number: u64,
    is_pending: bool,
    /// The change that is repeated until it is complete.
    change: Option<VoterRequest>,
    /// The node that may have no vote.
    removed: Option<NodeId>,
    is_finishing: bool,
}

impl<N, Q, P> NativeClient<N> for VoterClient
where
    N: Node<
            Request = Extended<::bully::Request, Extended<Q, VoterRequest>>,
            Response = Extended<::bully::Response, Extended<P, VoterReply>>,
        >,
{
    fn next(&mut self, sim: &Sim<N>, rng: &mut Rng) -> Option<Question<N::Request>> {
        // An operator may also give a removal up halfway.
        if !self.is_pending && (self.is_finishing || rng.chance(CHANGE_PPM)) {
            self.change = match self.removed {
                Some(node) => Some(VoterRequest::Add(node)),
                None if self.is_finishing => None,
                None => {
                    self.removed = rng.pick(sim.members()).copied();
                    self.removed.map(VoterRequest::Remove)
                }
            };
        }
        let change = self.change.filter(|_| !self.is_pending)?;
        (self.number, self.is_pending) = (self.number + 1, true);
        Some(Question::new(self.number, change.into_request()).once())
    }

    fn heard(&mut self, sim: &Sim<N>, end: Ended<N::Response>) -> Result<(), Violation> {
        self.is_pending = false;
        let Some(VoterReply::Voters { voters, .. }) =
            end.response.and_then(VoterReply::from_response)
        else {
            return Ok(());
        };
        let change = self.change.take();
        self.removed.take_if(|&mut node| change == Some(VoterRequest::Add(node)));
        match sim.members().iter().filter(|&&node| Some(node) != self.removed).eq(&voters) {
            true => Ok(()),
            false => {
                broken(Guarantee::ElectionSafety, format!("{change:?} left the voters {voters:?}"))
            }
        }
    }

    fn finish(&mut self) {
        self.is_finishing = true;
    }

    fn finished(&self) -> bool {
        self.is_finishing && self.removed.is_none()
    }
}
