//! The file format of steps. Each step is a flat table in which `do` names the action and the other fields are its
//! arguments.

mod manual;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::{ClockFault, Damage, DiskFault, LinkFault, NodeId};
use serde::{Deserialize, Serialize};
use toml::Spanned;

use crate::scenario::case::Action;
use crate::scenario::manual::ManualOp;
use crate::scenario::moves::{Move, Split, Step, Targets};

use super::field::{Parsed, Place, Span, bounded, within};
use super::nodes::Node;

/// One `[[step]]` table. The value of `do` determines the required and the allowed fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RawStep {
    at: Option<Spanned<Span>>,
    r#do: Option<Spanned<String>>,
    node: Option<Spanned<Node>>,
    count: Option<Spanned<usize>>,
    with: Option<Spanned<usize>>,
    effects: Option<Spanned<u32>>,
    groups: Option<Spanned<Vec<Vec<Node>>>>,
    from: Option<Spanned<Vec<Node>>>,
    to: Option<Spanned<Vec<Node>>>,
    loss_ppm: Option<Spanned<u32>>,
    duplicate_ppm: Option<Spanned<u32>>,
    delay_ppm: Option<Spanned<u32>>,
    delay_max: Option<Spanned<Span>>,
    drift_ppm: Option<Spanned<i32>>,
    jump_ms: Option<Spanned<i64>>,
    drift_ppm_max: Option<Spanned<u32>>,
    jump_max: Option<Spanned<Span>>,
    slow: Option<Spanned<Span>>,
    stalled: Option<Spanned<bool>>,
    full: Option<Spanned<bool>>,
    torn: Option<Spanned<bool>>,
    at_ppm: Option<Spanned<u32>>,
    damage: Option<Spanned<Damage>>,
    holding: Option<Spanned<bool>>,
    r#for: Option<Spanned<Span>>,
    client: Option<Spanned<u32>>,
    op: Option<Spanned<ManualOp>>,
    message: Option<Spanned<u64>>,
}

/// The maximum clock drift that the worlds support, in parts per million.
const DRIFT_MAX: u32 = 500_000;
/// The maximum wall clock jump, in milliseconds (a century).
const JUMP_MAX: i64 = 100 * 366 * 24 * 3_600 * 1_000;

/// All valid values of `do`, for error messages.
const ACTIONS: &str = "crash, crash-after, restart, pause, resume, power-loss, isolate-leader, \
    isolate-followers, halves, ring, bridge, chain, blind-pair, deafen-leader, mute-leader, partition, cut, heal, \
    links, clock, skew-clocks, disk, rot, wipe, retire, heal-core, crash-client, pause-client, \
    stop-clients, start-clients, request, hold-messages, release-messages, deliver, drop";

impl RawStep {
    /// Validates the table for a cluster of `nodes` nodes and converts it to a step. `place` is the table's offset in
    /// the file.
    pub(super) fn read(
        mut self,
        nodes: usize,
        clients: u32,
        place: Place,
    ) -> Parsed<(Duration, Action)> {
        let Some(at) = self.at.take() else {
            return Err((place, "a step needs `at`, such as \"500ms\"".to_owned()));
        };
        let at = bounded(&at, "at")?;
        let Some(action) = self.r#do.take() else {
            return Err((place, format!("a step needs `do`, one of {ACTIONS}")));
        };
        let place = Place::of(&action);
        let what = match self.manual(action.get_ref(), nodes, clients, place)? {
            Some(manual) => Action::Manual(manual),
            None => Action::Move(self.action(action.get_ref(), nodes, place)?),
        };
        match self.leftover() {
            Some((name, place)) => {
                Err((place, format!("`{}` takes no `{name}`", action.get_ref())))
            }
            None => Ok((at, what)),
        }
    }

    fn action(&mut self, action: &str, nodes: usize, place: Place) -> Parsed<Move> {
        Ok(match action {
            "crash" => Move::Crash(self.targets(nodes)?),
            "crash-after" => {
                let effects = required(&mut self.effects, "effects", action, place)?;
                Move::CrashAfter { whom: self.targets(nodes)?, effects }
            }
            "restart" => Move::Restart(self.targets_or(Targets::All, nodes)?),
            "pause" => Move::Pause(self.targets(nodes)?),
            "resume" => Move::Resume(self.targets_or(Targets::All, nodes)?),
            "power-loss" => Move::PowerLoss,
            "isolate-leader" => {
                Move::Split(Split::LeaderAnd(up_to(&mut self.with, "with", 0, 0, nodes - 1)?))
            }
            "isolate-followers" => {
                Move::Split(Split::Followers(up_to(&mut self.count, "count", 1, 1, nodes)?))
            }
            "halves" => Move::Split(Split::Halves),
            "ring" => Move::Split(Split::Ring),
            "bridge" => Move::Split(Split::Bridge),
            "chain" => Move::Split(Split::Chain),
            "blind-pair" => Move::Split(Split::Pair),
            "deafen-leader" => Move::Split(Split::LeaderDeaf),
            "mute-leader" => Move::Split(Split::LeaderMute),
            "partition" => self.partition(nodes, place)?,
            "cut" => Move::Split(Split::OneWay {
                from: members(self.from.take(), "from", action, nodes, place)?,
                to: members(self.to.take(), "to", action, nodes, place)?,
            }),
            "heal" => Move::Heal,
            "links" => self.links()?,
            "clock" => {
                let drift = DRIFT_MAX.cast_signed();
                let drift_ppm = up_to(&mut self.drift_ppm, "drift-ppm", 0, -drift, drift)?;
                let jump_ms = up_to(&mut self.jump_ms, "jump-ms", 0, -JUMP_MAX, JUMP_MAX)?;
                let clock = ClockFault { drift_ppm, jump_nanos: jump_ms * 1_000_000 };
                Move::Clock { whom: self.targets(nodes)?, clock }
            }
            "skew-clocks" => Move::SkewClocks {
                drift_ppm_max: up_to(&mut self.drift_ppm_max, "drift-ppm-max", 0, 0, DRIFT_MAX)?,
                jump_max: duration(&mut self.jump_max, "jump-max")?.unwrap_or_default(),
            },
            "disk" => {
                let disk = DiskFault {
                    slow: duration(&mut self.slow, "slow")?.unwrap_or_default(),
                    stalled: optional(&mut self.stalled),
                    full: optional(&mut self.full),
                    torn: optional(&mut self.torn),
                };
                Move::Disk { whom: self.targets(nodes)?, disk }
            }
            "rot" => {
                let at_ppm = share(&mut self.at_ppm, "at-ppm")?;
                let damage = required(&mut self.damage, "damage", action, place)?;
                Move::Rot { whom: self.targets(nodes)?, at_ppm, damage }
            }
            "wipe" => Move::Wipe(self.targets(nodes)?),
            "retire" => Move::Retire(self.targets(nodes)?),
            "heal-core" => Move::HealCore,
            "crash-client" => Move::CrashClient { holding: optional(&mut self.holding) },
            "pause-client" => Move::PauseClient {
                holding: optional(&mut self.holding),
                pause: duration(&mut self.r#for, "for")?
                    .ok_or_else(|| (place, format!("`{action}` needs `for`, such as \"200ms\"")))?,
            },
            other => return Err((place, format!("unknown `do`: \"{other}\"; one of {ACTIONS}"))),
        })
    }

    fn partition(&mut self, nodes: usize, place: Place) -> Parsed<Move> {
        let Some(groups) = self.groups.take() else {
            return Err((place, "`partition` needs `groups`, such as [[1, 2], [3]]".to_owned()));
        };
        let at = Place::of(&groups);
        let groups = groups.into_inner();
        if groups.len() < 2 {
            let problem = "`groups` has fewer than two sides, expected, for example, [[1, 2], [3]]";
            return Err((at, problem.to_owned()));
        }
        let sides = groups.iter().map(|side| ids(side, nodes, at)).collect::<Parsed<Vec<_>>>()?;
        let mut seen = BTreeSet::new();
        if let Some(node) = sides.iter().flatten().find(|&node| !seen.insert(node)) {
            return Err((at, format!("`groups` puts node {} on two sides", node.get())));
        }
        Ok(Move::Split(Split::Groups(sides)))
    }

    fn links(&mut self) -> Parsed<Move> {
        Ok(Move::Links(LinkFault {
            loss_ppm: share(&mut self.loss_ppm, "loss-ppm")?,
            duplicate_ppm: share(&mut self.duplicate_ppm, "duplicate-ppm")?,
            delay_ppm: share(&mut self.delay_ppm, "delay-ppm")?,
            delay_max: duration(&mut self.delay_max, "delay-max")?.unwrap_or_default(),
        }))
    }

    fn targets(&mut self, nodes: usize) -> Parsed<Targets> {
        self.targets_or(Targets::Any(1), nodes)
    }

    fn targets_or(&mut self, usual: Targets, nodes: usize) -> Parsed<Targets> {
        let Some(node) = self.node.take() else { return Ok(usual) };
        let place = Place::of(&node);
        Ok(match node.into_inner() {
            node @ Node::Number(_) => Targets::Node(node.id(nodes).map_err(|why| (place, why))?),
            Node::Name(name) => match name.as_str() {
                "leader" => Targets::Leader,
                "any" => Targets::Any(up_to(&mut self.count, "count", 1, 1, nodes)?),
                "followers" => Targets::Followers,
                "all" => Targets::All,
                other => {
                    let expected = r#"a node such as "n2", "leader", "followers", "any" or "all""#;
                    return Err((place, format!("`node` is \"{other}\", expected {expected}")));
                }
            },
        })
    }

    /// Returns the first field that the action did not consume.
    fn leftover(&self) -> Option<(&'static str, Place)> {
        macro_rules! first {
            ($($field:ident $name:literal),* $(,)?) => {
                $(if let Some(value) = &self.$field { return Some(($name, Place::of(value))); })*
            };
        }
        first!(
            node "node", count "count", with "with", effects "effects", groups "groups",
            from "from", to "to", loss_ppm "loss-ppm", duplicate_ppm "duplicate-ppm",
            delay_ppm "delay-ppm", delay_max "delay-max", drift_ppm "drift-ppm", jump_ms "jump-ms",
            drift_ppm_max "drift-ppm-max", jump_max "jump-max", slow "slow", stalled "stalled",
            full "full", torn "torn", at_ppm "at-ppm", damage "damage", holding "holding",
            r#for "for", client "client", op "op", message "message",
        );
        None
    }

    /// Formats `step` on one line: the time, the action, and the fields as in a case file.
    pub(super) fn line(step: &Step) -> String {
        let mut raw = Self::default();
        let what = raw.fill(&step.what);
        let fields = toml::to_string(&raw).expect("a step is plain data");
        let fields: Vec<&str> = fields.lines().collect();
        format!("{:>9.3} s  {what}  {}", step.at.as_secs_f64(), fields.join(", "))
    }

    /// Converts `step` to a JSON object, with `at` in nanoseconds.
    pub(super) fn table(step: &(Duration, Action)) -> serde_json::Value {
        let raw = serde_json::to_value(Self::write(step)).expect("a step is plain data");
        let fields = raw.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let mut table: serde_json::Map<_, _> =
            fields.map(|(name, value)| (name.clone(), value.clone())).collect();
        let nanos = u64::try_from(step.0.as_nanos()).unwrap_or(u64::MAX);
        table.insert("at".to_owned(), nanos.into());
        table.into()
    }

    /// Converts a step to its file representation.
    pub(super) fn write((at, action): &(Duration, Action)) -> Self {
        let mut raw = Self { at: some(Span(*at)), ..Self::default() };
        let name = match action {
            Action::Move(what) => raw.fill(what),
            Action::Manual(manual) => raw.fill_manual(*manual),
        };
        raw.r#do = some(name.to_owned());
        raw
    }

    /// Sets the fields for the move `what`, and returns the name of the action.
    fn fill(&mut self, what: &Move) -> &'static str {
        match what {
            Move::Crash(whom) => self.set_targets(*whom, "crash"),
            Move::CrashAfter { whom, effects } => {
                self.effects = some(*effects);
                self.set_targets(*whom, "crash-after")
            }
            Move::Restart(whom) => self.set_targets(*whom, "restart"),
            Move::Pause(whom) => self.set_targets(*whom, "pause"),
            Move::Resume(whom) => self.set_targets(*whom, "resume"),
            Move::PowerLoss => "power-loss",
            Move::Split(split) => self.fill_split(split),
            Move::Heal => "heal",
            Move::Links(LinkFault { loss_ppm, duplicate_ppm, delay_ppm, delay_max }) => {
                self.loss_ppm = unless_default(*loss_ppm);
                self.duplicate_ppm = unless_default(*duplicate_ppm);
                self.delay_ppm = unless_default(*delay_ppm);
                self.delay_max = unless_default(Span(*delay_max));
                "links"
            }
            Move::Clock { whom, clock: ClockFault { drift_ppm, jump_nanos } } => {
                self.drift_ppm = unless_default(*drift_ppm);
                self.jump_ms = unless_default(jump_nanos / 1_000_000);
                self.set_targets(*whom, "clock")
            }
            Move::SkewClocks { drift_ppm_max, jump_max } => {
                self.drift_ppm_max = unless_default(*drift_ppm_max);
                self.jump_max = unless_default(Span(*jump_max));
                "skew-clocks"
            }
            Move::Disk { whom, disk: DiskFault { slow, stalled, full, torn } } => {
                self.slow = unless_default(Span(*slow));
                self.stalled = unless_default(*stalled);
                self.full = unless_default(*full);
                self.torn = unless_default(*torn);
                self.set_targets(*whom, "disk")
            }
            Move::Rot { whom, at_ppm, damage } => {
                self.at_ppm = some(*at_ppm);
                self.damage = some(*damage);
                self.set_targets(*whom, "rot")
            }
            Move::Wipe(whom) => self.set_targets(*whom, "wipe"),
            Move::Retire(whom) => self.set_targets(*whom, "retire"),
            Move::HealCore => "heal-core",
            Move::CrashClient { holding } => {
                self.holding = unless_default(*holding);
                "crash-client"
            }
            Move::PauseClient { holding, pause } => {
                self.holding = unless_default(*holding);
                self.r#for = some(Span(*pause));
                "pause-client"
            }
        }
    }

    fn fill_split(&mut self, split: &Split) -> &'static str {
        let numbers = |nodes: &[NodeId]| {
            nodes.iter().map(|node| Node::Number(node.get())).collect::<Vec<_>>()
        };
        match split {
            Split::LeaderAnd(mates) => {
                self.with = unless_default(*mates);
                "isolate-leader"
            }
            Split::Followers(count) => {
                self.count = some(*count);
                "isolate-followers"
            }
            Split::Halves => "halves",
            Split::Ring => "ring",
            Split::Bridge => "bridge",
            Split::Chain => "chain",
            Split::Pair => "blind-pair",
            Split::LeaderDeaf => "deafen-leader",
            Split::LeaderMute => "mute-leader",
            Split::Groups(groups) => {
                self.groups = some(groups.iter().map(|side| numbers(side)).collect());
                "partition"
            }
            Split::OneWay { from, to } => {
                self.from = some(numbers(from));
                self.to = some(numbers(to));
                "cut"
            }
        }
    }

    fn set_targets(&mut self, whom: Targets, name: &'static str) -> &'static str {
        let named = |name: &str| some(Node::Name(name.to_owned()));
        self.node = match whom {
            Targets::Leader => named("leader"),
            Targets::Any(count) => {
                self.count = (count != 1).then(|| Spanned::new(0..0, count));
                named("any")
            }
            Targets::Followers => named("followers"),
            Targets::All => named("all"),
            Targets::Node(node) => some(Node::Number(node.get())),
        };
        name
    }
}

fn some<T>(value: T) -> Option<Spanned<T>> {
    Some(Spanned::new(0..0, value))
}

fn unless_default<T: Default + PartialEq>(value: T) -> Option<Spanned<T>> {
    if value == T::default() { None } else { some(value) }
}

fn required<T>(
    field: &mut Option<Spanned<T>>,
    name: &str,
    action: &str,
    place: Place,
) -> Parsed<T> {
    let value = field.take().map(Spanned::into_inner);
    value.ok_or_else(|| (place, format!("`{action}` needs `{name}`")))
}

fn optional<T: Default>(field: &mut Option<Spanned<T>>) -> T {
    field.take().map(Spanned::into_inner).unwrap_or_default()
}

/// Takes a number in `least..=most` from `field`, or returns `usual` if the field is absent.
fn up_to<T: Copy + PartialOrd + std::fmt::Display>(
    field: &mut Option<Spanned<T>>,
    name: &str,
    usual: T,
    least: T,
    most: T,
) -> Parsed<T> {
    field.take().map_or(Ok(usual), |value| within(&value, name, least, most))
}

/// Takes a duration of at most one hour from `field`.
fn duration(field: &mut Option<Spanned<Span>>, name: &str) -> Parsed<Option<Duration>> {
    field.take().map(|value| bounded(&value, name)).transpose()
}

fn share(field: &mut Option<Spanned<u32>>, name: &str) -> Parsed<u32> {
    let Some(value) = field.take() else { return Ok(0) };
    match *value.get_ref() {
        ppm @ 0..=1_000_000 => Ok(ppm),
        ppm => {
            let problem = format!("`{name}` is {ppm}, expected 0 to 1000000 (parts per million)");
            Err((Place::of(&value), problem))
        }
    }
}

fn members(
    mut field: Option<Spanned<Vec<Node>>>,
    name: &str,
    action: &str,
    nodes: usize,
    place: Place,
) -> Parsed<Vec<NodeId>> {
    let at = field.as_ref().map_or(place, Place::of);
    let list = required(&mut field, name, action, place)?;
    if list.is_empty() {
        return Err((at, format!("`{name}` names no node, expected at least one")));
    }
    ids(&list, nodes, at)
}

fn ids(list: &[Node], nodes: usize, place: Place) -> Parsed<Vec<NodeId>> {
    list.iter().map(|node| node.id(nodes).map_err(|why| (place, why))).collect()
}
