//! Executes steps on a single machine, and compares the results of two executions.

use std::fmt::Debug;

use cluster::encoding;
use raft::StateMachine;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::{FailureKind, Finding, Result};
use crate::panics;
use crate::script::{Op, Step, StepOf};
use crate::subject::{Batch, Disturbance, Replica, Subject};
use crate::text::Text;

/// The maximum number of commands between two disturbances.
const BATCH_MAX: usize = 3;

/// The observations of one execution, in order.
pub(crate) struct Transcript(Vec<Observation>);

#[derive(PartialEq)]
struct Observation {
    /// The number of steps that had been executed.
    after: usize,
    source: Source,
    text: Text,
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Output,
    Answer,
    Digest,
}

/// Checks that `disturbance` does not change the results of `steps`.
pub(crate) fn run<S: StateMachine>(
    subject: &dyn Subject<S>,
    steps: &[StepOf<S>],
    disturbance: Disturbance,
) -> Result<()> {
    Transcript::record(subject, steps, Disturbance::None)?.verify(subject, steps, disturbance)
}

impl Transcript {
    /// Executes `steps` on a new machine.
    pub(crate) fn record<S: StateMachine>(
        subject: &dyn Subject<S>,
        steps: &[StepOf<S>],
        disturbance: Disturbance,
    ) -> Result<Self> {
        panics::catch(|| Self::execute(&mut *subject.start(disturbance)?, steps, disturbance))
    }

    fn execute<S: StateMachine>(
        replica: &mut dyn Replica<S>,
        steps: &[StepOf<S>],
        disturbance: Disturbance,
    ) -> Result<Self> {
        let (mut seen, mut after) = (Vec::new(), 0);
        loop {
            // Each round executes the next queries, and the batch of commands that follows them.
            let rest = steps[after..].iter().skip_while(|step| step.command().is_none());
            let batch: Vec<_> = rest.map_while(Step::command).take(BATCH_MAX).collect();
            replica.disturb(&batch)?;
            while let Some(Step { op: Op::Query(query), .. }) = steps.get(after) {
                if disturbance == Disturbance::RepeatQueries {
                    replica.query(query)?;
                }
                after += 1;
                seen.push(Observation::new(after, Source::Answer, &replica.query(query)?));
            }
            seen.push(Observation::new(after, Source::Digest, &replica.digest()?));
            if batch.is_empty() {
                return Ok(Self(seen));
            }
            let outputs = match disturbance == Disturbance::Encode {
                true => apply_encoded(replica, &batch)?,
                false => replica.apply(&batch)?,
            };
            for output in outputs {
                after += 1;
                seen.push(Observation::new(after, Source::Output, &output));
            }
        }
    }

    /// Checks that another execution of the same `steps` has the same results.
    pub(crate) fn verify<S: StateMachine>(
        &self,
        subject: &dyn Subject<S>,
        steps: &[StepOf<S>],
        disturbance: Disturbance,
    ) -> Result<()> {
        let (kind, condition) = disturbance.explain();
        let other = Self::record(subject, steps, disturbance).map_err(|finding| {
            // The undisturbed machine neither panicked nor failed, so the disturbance is the cause.
            let is_symptom = matches!(finding.kind, FailureKind::Panic | FailureKind::Error);
            let detail = format!("{}\nThis happens {condition}.", finding.detail);
            Finding::new(if is_symptom { kind } else { finding.kind }, detail)
        })?;
        let differences = self.0.iter().zip(&other.0).filter(|(own, other)| own != other);
        // A result explains more than a digest does.
        let Some((own, other)) = differences.min_by_key(|(own, _)| own.source == Source::Digest)
        else {
            return Ok(());
        };
        let detail = match steps[..own.after].last() {
            None => format!("The initial state is different {condition}."),
            Some(step) if own.source == Source::Digest => {
                format!("The state that follows {step} is different {condition}.")
            }
            Some(step) => format!(
                "{step} returns\n    {}\nbut {condition}, it returns\n    {}",
                own.text, other.text
            ),
        };
        Err(Finding::new(kind, detail))
    }

    /// Returns `true` if all outputs are equal, all answers are equal, and the digest never changes.
    pub(crate) fn is_constant(&self) -> bool {
        [Source::Output, Source::Answer, Source::Digest].into_iter().all(|source| {
            let mut all = self.0.iter().filter(|seen| seen.source == source);
            all.next().is_none_or(|first| all.all(|seen| seen.text == first.text))
        })
    }
}

impl Observation {
    fn new(after: usize, source: Source, value: &impl Debug) -> Self {
        Self { after, source, text: Text::of(value) }
    }
}

/// Applies commands as a follower receives them, and returns the outputs as a remote client receives them.
fn apply_encoded<S: StateMachine>(
    replica: &mut dyn Replica<S>,
    batch: &Batch<'_, S::Command>,
) -> Result<Vec<S::Output>> {
    let mut outputs = Vec::new();
    for &(index, command) in batch {
        outputs.extend(replica.apply(&[(index, &recode(command)?)])?);
    }
    outputs.iter().map(recode).collect()
}

fn recode<T: Debug + Serialize + DeserializeOwned>(value: &T) -> Result<T> {
    let mut bytes = Vec::new();
    // `round_trip` has the most helpful errors.
    encoding::round_trip(value)
        .and_then(|()| encoding::encode(value, &mut bytes).map_err(|error| error.to_string()))
        .and_then(|()| encoding::read(&bytes))
        .map_err(|error| {
            Finding::new(FailureKind::Encoding, format!("{}: {error}", Text::of(value)))
        })
}
