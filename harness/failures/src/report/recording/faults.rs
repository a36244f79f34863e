//! Converts fault events into bands: intervals from the injection of a fault to the event that reverts it.

use cluster::sim::{TraceEvent, Traced};
use cluster::{ClockFault, DiskFault, Fault, LinkFault, NodeId, Timestamp};

use super::{Band, Place};

/// Builds the bands of a trace incrementally.
#[derive(Default)]
pub struct Bands {
    bands: Vec<Band>,
    open: Vec<(Sort, Band)>,
    /// The most recent fault. A node that dies at the same timestamp is assumed to have died from this fault.
    cause: Option<(Timestamp, Fault)>,
}

/// The category of an open band. All bands of one category are closed together.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sort {
    Down(NodeId),
    Pause(NodeId),
    Cut,
    Links,
    Clock(NodeId),
    Disk(NodeId),
}

impl Bands {
    /// Returns all bands so far, ordered by start time. Bands that are still open end at `end`.
    pub fn until(&self, end: Timestamp) -> Vec<Band> {
        let open = self.open.iter().map(|(_, band)| Band { until: end, ..band.clone() });
        let mut bands: Vec<Band> = self.bands.iter().cloned().chain(open).collect();
        bands.sort_by_key(|band| (band.from, band.until));
        bands
    }

    /// Processes the next part of the trace.
    pub fn add(&mut self, trace: &[TraceEvent]) {
        for TraceEvent { at, what } in trace {
            match what {
                Traced::Fault { fault } => {
                    self.cause = Some((*at, fault.clone()));
                    self.fault(*at, fault);
                }
                Traced::Died { node } => {
                    let why = self.cause.as_ref().filter(|(when, _)| when == at);
                    let label = death(why.map(|(_, fault)| fault));
                    self.close(*at, Sort::Pause(*node));
                    self.open(*at, Sort::Down(*node), Place::Node(*node), label);
                }
                Traced::Booted { node } => self.close(*at, Sort::Down(*node)),
                Traced::Refused { node, .. } => {
                    self.close(*at, Sort::Down(*node));
                    let label = "down: refused to boot".to_owned();
                    self.open(*at, Sort::Down(*node), Place::Node(*node), label);
                }
                _ => {}
            }
        }
    }

    fn fault(&mut self, at: Timestamp, fault: &Fault) {
        match fault {
            // The `Died` and `Booted` events already cover these faults.
            Fault::Crash { .. } | Fault::Restart { .. } | Fault::PowerLoss => {}
            Fault::Pause { node } => {
                let stopped = [Sort::Pause(*node), Sort::Down(*node)];
                if !self.open.iter().any(|(sort, _)| stopped.contains(sort)) {
                    self.open(at, Sort::Pause(*node), Place::Node(*node), "paused".to_owned());
                }
            }
            Fault::Resume { node } => self.close(at, Sort::Pause(*node)),
            Fault::Partition { groups } => {
                let place = Place::Between(groups.clone());
                self.open(at, Sort::Cut, place, words(fault));
            }
            Fault::Cut { from, to } => {
                let place = Place::OneWay(from.clone(), to.clone());
                self.open(at, Sort::Cut, place, words(fault));
            }
            Fault::Heal => self.close(at, Sort::Cut),
            Fault::Links(links) => {
                self.close(at, Sort::Links);
                if *links != LinkFault::default() {
                    self.open(at, Sort::Links, Place::Links, words(fault));
                }
            }
            Fault::Clock { node, clock } => {
                self.close(at, Sort::Clock(*node));
                if clock.drift_ppm != 0 {
                    self.open(at, Sort::Clock(*node), Place::Node(*node), clock_words(*clock));
                } else if clock.jump_nanos != 0 {
                    self.once(at, *node, clock_words(*clock));
                }
            }
            Fault::Disk { node, disk } => {
                self.close(at, Sort::Disk(*node));
                if *disk != DiskFault::default() {
                    self.open(at, Sort::Disk(*node), Place::Node(*node), disk_words(*disk));
                }
            }
            Fault::CrashAfter { node, effects } => {
                self.once(at, *node, format!("will crash after {effects} effects"));
            }
            Fault::Rot { node, .. } => self.once(at, *node, "record corrupted".to_owned()),
            Fault::Wipe { node } => self.once(at, *node, "disk wiped".to_owned()),
        }
    }

    fn open(&mut self, from: Timestamp, sort: Sort, place: Place, label: String) {
        self.open.push((sort, Band { from, until: from, place, label }));
    }

    fn once(&mut self, at: Timestamp, node: NodeId, label: String) {
        self.bands.push(Band { from: at, until: at, place: Place::Node(node), label });
    }

    fn close(&mut self, until: Timestamp, which: Sort) {
        for (_, band) in self.open.extract_if(.., |(sort, _)| *sort == which) {
            self.bands.push(Band { until, ..band });
        }
    }
}

fn death(why: Option<&Fault>) -> String {
    match why {
        Some(Fault::PowerLoss) => "down: power lost".to_owned(),
        Some(Fault::Wipe { .. }) => "down: disk wiped".to_owned(),
        Some(Fault::Crash { .. }) => "down: crashed".to_owned(),
        _ => "down".to_owned(),
    }
}

/// Returns a short description of `fault`.
pub(super) fn words(fault: &Fault) -> String {
    match fault {
        Fault::Crash { node } => format!("crash {node}"),
        Fault::Restart { node } => format!("restart {node}"),
        Fault::Pause { node } => format!("pause {node}"),
        Fault::Resume { node } => format!("resume {node}"),
        Fault::PowerLoss => "power loss".to_owned(),
        Fault::Partition { groups } => {
            let sides: Vec<String> = groups.iter().map(|side| names(side)).collect();
            format!("partition {}", sides.join(" ∤ "))
        }
        Fault::Cut { from, to } => format!("cut {} ↛ {}", names(from), names(to)),
        Fault::Heal => "heal all partitions".to_owned(),
        Fault::Links(links) if *links == LinkFault::default() => "links are healthy".to_owned(),
        Fault::Links(links) => link_words(*links),
        Fault::Clock { node, clock } => format!("{node}: {}", clock_words(*clock)),
        Fault::Disk { node, disk } => format!("{node}: {}", disk_words(*disk)),
        Fault::CrashAfter { node, effects } => format!("{node} will crash after {effects} effects"),
        Fault::Rot { node, at_ppm, damage } => {
            format!(
                "{node}: a record at {} % of the log is corrupted: {damage:?}",
                percent(*at_ppm)
            )
        }
        Fault::Wipe { node } => format!("wipe the disk of {node}"),
    }
}

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
}

/// Formats parts per million as a percentage, with one decimal place if needed.
fn percent(ppm: u32) -> String {
    match (ppm / 10_000, ppm % 10_000 / 1_000) {
        (whole, 0) => whole.to_string(),
        (whole, tenth) => format!("{whole}.{tenth}"),
    }
}

fn link_words(links: LinkFault) -> String {
    let LinkFault { loss_ppm, duplicate_ppm, delay_ppm, delay_max } = links;
    let shares = [(loss_ppm, "lost"), (duplicate_ppm, "duplicated"), (delay_ppm, "delayed")];
    let mut parts: Vec<String> = shares
        .iter()
        .filter(|(ppm, _)| *ppm > 0)
        .map(|(ppm, what)| format!("{} % {what}", percent(*ppm)))
        .collect();
    if (duplicate_ppm, delay_ppm) != (0, 0) {
        parts.push(format!("by up to {} ms", delay_max.as_millis()));
    }
    format!("links: {}", parts.join(", "))
}

fn clock_words(clock: ClockFault) -> String {
    let ClockFault { drift_ppm, jump_nanos } = clock;
    let drift = f64::from(drift_ppm) / 1e4;
    let jump = jump_nanos as f64 / 1e9;
    match (drift_ppm, jump_nanos) {
        (0, 0) => "clock is accurate".to_owned(),
        (_, 0) => format!("clock {drift:+.1} %"),
        (0, _) => format!("wall clock jumps {jump:+.2} s"),
        (_, _) => format!("clock {drift:+.1} %, wall {jump:+.2} s"),
    }
}

fn disk_words(disk: DiskFault) -> String {
    let DiskFault { slow, stalled, full, torn } = disk;
    let mut parts = Vec::new();
    if !slow.is_zero() {
        parts.push(format!("slow by {} ms", slow.as_millis()));
    }
    for (is_so, what) in [(stalled, "stalled"), (full, "full"), (torn, "tears writes")] {
        if is_so {
            parts.push(what.to_owned());
        }
    }
    if parts.is_empty() {
        return "disk is healthy".to_owned();
    }
    format!("disk: {}", parts.join(", "))
}
