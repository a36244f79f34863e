//! The TOML file format for test cases.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use toml::Spanned;

use crate::checkers::guarantee::Guarantee;
use crate::implementation::World;
use crate::implementations::{self, RIVALS};
use crate::sometimes;

use super::field::{DURATION_MAX, Parsed, Place, Span, bounded, one_of, within};
use super::steps::RawStep;
use super::{Action, Case, Script, Timing, WARM_UP};

/// The error returned for an invalid case file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct BadCase {
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    /// A description of the problem and of the expected input.
    pub problem: String,
}

/// A seed. TOML integers are signed, so seeds above `i64::MAX` are written as strings.
#[derive(Clone, Copy)]
struct Seed(u64);

impl<'de> Deserialize<'de> for Seed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Numbers;
        impl de::Visitor<'_> for Numbers {
            type Value = Seed;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a whole number from 0 to {}, in quotes if above {}", u64::MAX, i64::MAX)
            }

            fn visit_i64<E: de::Error>(self, seed: i64) -> Result<Seed, E> {
                let unexpected = de::Unexpected::Signed(seed);
                u64::try_from(seed).map(Seed).map_err(|_| E::invalid_value(unexpected, &self))
            }

            fn visit_u64<E: de::Error>(self, seed: u64) -> Result<Seed, E> {
                Ok(Seed(seed))
            }

            fn visit_str<E: de::Error>(self, seed: &str) -> Result<Seed, E> {
                let unexpected = de::Unexpected::Str(seed);
                seed.parse().map(Seed).map_err(|_| E::invalid_value(unexpected, &self))
            }
        }
        deserializer.deserialize_any(Numbers)
    }
}

impl Serialize for Seed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match i64::try_from(self.0) {
            Ok(seed) => serializer.serialize_i64(seed),
            Err(_) => serializer.serialize_str(&self.0.to_string()),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct RawCase {
    scenario: String,
    implementation: Option<Spanned<String>>,
    task: Option<String>,
    breaks: Option<Guarantee>,
    reaches: Option<Spanned<String>>,
    beyond: Option<String>,
    world: World,
    seed: Seed,
    nodes: Spanned<usize>,
    clients: Spanned<u32>,
    warm_up: Spanned<Span>,
    span: Spanned<Span>,
    core_first: bool,
    operator: bool,
    recovery: bool,
    timing: Option<RawTiming>,
    tells_ends: bool,
    #[serde(rename = "step", skip_serializing_if = "Vec::is_empty")]
    steps: Vec<Spanned<RawStep>>,
}

impl Default for RawCase {
    fn default() -> Self {
        Self {
            scenario: "from-a-file".to_owned(),
            implementation: None,
            task: None,
            breaks: None,
            reaches: None,
            beyond: None,
            world: World::Sim,
            seed: Seed(1),
            nodes: Spanned::new(0..0, 5),
            clients: Spanned::new(0..0, 4),
            warm_up: Spanned::new(0..0, Span(WARM_UP)),
            span: Spanned::new(0..0, Span(Duration::from_secs(6))),
            core_first: false,
            operator: false,
            recovery: true,
            timing: None,
            tells_ends: false,
            steps: Vec::new(),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RawTiming {
    latency: Option<Spanned<[Span; 2]>>,
    client_latency: Option<Spanned<[Span; 2]>>,
    sync: Option<Spanned<[Span; 2]>>,
}

/// The maximum number of nodes, and of clients, in a case file.
const COUNT_MAX: usize = 64;
/// The maximum number of steps in a case file.
const STEPS_MAX: usize = 10_000;

impl Case {
    /// Parses a case from TOML.
    ///
    /// All fields are optional. The following file shows each field with its default or with an example value:
    ///
    /// ```
    /// # let text = r#"
    /// scenario = "my-own"             # any name
    /// implementation = "raft"         # default: chosen on the command line
    /// task = "Lose a write."          # the task for a playground user; default: none
    /// breaks = "linearizability"      # the guarantee that the run should violate; default: none
    /// reaches = "the tenth term"      # a rare state that the run should reach; default: none
    /// beyond = "two of three forget"  # the reason why no claim applies; default: claims are checked
    /// world = "sim"                   # or "threads", "net"
    /// seed = 1
    /// nodes = 5
    /// clients = 4
    /// warm-up = "800ms"               # clients work, nothing fails
    /// span = "6s"                     # the duration of the fault phase
    /// core-first = false              # repair just enough nodes first, which must then serve
    /// operator = false                # an operator changes the voters all the time
    /// recovery = true                 # repair everything at the end; the cluster must then recover
    /// tells-ends = false              # notify nodes when a peer's process exits
    ///
    /// [timing]                        # simulator only; each range is [low, high]
    /// latency = ["100us", "1ms"]      # node to node
    /// client-latency = ["50us", "500us"]
    /// sync = ["50us", "500us"]        # a write becomes durable
    ///
    /// [[step]]                        # repeatable; `at` counts from the end of the warm-up
    /// at = "1s"
    /// do = "crash"                    # pause, wipe, ... : see below
    /// node = "leader"                 # or 3, "n3", "any" (`count = 2`: two), "followers", "all"
    ///
    /// [[step]]
    /// at = "1s 500ms"
    /// do = "restart"
    /// # "#;
    /// # let case = failures::scenario::case::Case::from_toml(text)?;
    /// # assert_eq!(case.steps.len(), 2);
    /// # Ok::<(), failures::scenario::case::BadCase>(())
    /// ```
    ///
    /// | `do` | further fields (defaults in parentheses) |
    /// |---|---|
    /// | `crash`, `pause`, `wipe`; `retire` (SIGTERM, for real processes) | `node` (`"any"`) |
    /// | `restart`, `resume` | `node` (`"all"`) |
    /// | `crash-after` | `node`, `effects`: the number of writes, messages and responses before the crash |
    /// | `power-loss`, `heal`, `heal-core` | |
    /// | `isolate-leader` | `with`: the number of other nodes on the leader's side (0) |
    /// | `isolate-followers` | `count` (1) |
    /// | `halves`, `ring`, `bridge`, `chain`, `blind-pair` | |
    /// | `deafen-leader`, `mute-leader` | |
    /// | `partition` | `groups`, such as `[[1, 2], [3, 4, 5]]` or `[["n1"], ["n2", "n3"]]` |
    /// | `cut` | `from`, `to`: lists of nodes |
    /// | `links` | `loss-ppm`, `duplicate-ppm`, `delay-ppm`, `delay-max`; omit all to restore the links |
    /// | `clock` | `node`, `drift-ppm`, `jump-ms` |
    /// | `skew-clocks` | `drift-ppm-max`, `jump-max` |
    /// | `disk` | `node`, `slow`, `stalled`, `full`, `torn`; omit the last four to restore the disk |
    /// | `rot` | `node`, `damage`: `"flip"`, `"misdirected"`, `"lost"`; `at-ppm`: the record's position in the log |
    /// | `crash-client` | `holding`: whether the client must hold a lock (`false`) |
    /// | `pause-client` | `for`, `holding` |
    ///
    /// # Errors
    /// Returns [`BadCase`] with the line, the field and the expected value if `text` is not a valid case.
    pub fn from_toml(text: &str) -> Result<Self, BadCase> {
        let script = Script::parse(text, false)
            .map_err(|(place, problem)| BadCase::at(text, place, problem))?;
        Ok(script.to_case())
    }

    /// Serializes the case in the format that [`Case::from_toml`] reads. `faults_min` and `served_min` are not
    /// included.
    pub fn to_toml(&self) -> String {
        Script::from(self.clone()).to_toml()
    }
}

impl Script {
    /// Parses a script from TOML. The format is that of [`Case::from_toml`], with these additional steps:
    ///
    /// | `do` | further fields (defaults in parentheses) |
    /// |---|---|
    /// | `stop-clients`, `start-clients`, `hold-messages`, `release-messages` | |
    /// | `request` | `client` (0), `node`, `op`: `"lead"`, `"read"`, `"write"`, `"acquire"`, `"renew"`, `"release"` |
    /// | `deliver`, `drop` | `message`: the number of a held message |
    ///
    /// # Errors
    /// Returns [`BadCase`] with the line, the field and the expected value if `text` is not a valid script.
    pub fn from_toml(text: &str) -> Result<Self, BadCase> {
        Self::parse(text, true).map_err(|(place, problem)| BadCase::at(text, place, problem))
    }

    /// Returns each step as a JSON object with the same fields as in a file, except that `at` is in nanoseconds.
    pub fn step_tables(&self) -> Vec<serde_json::Value> {
        self.steps.iter().map(RawStep::table).collect()
    }

    fn parse(text: &str, allows_manual: bool) -> Parsed<Self> {
        if text.lines().all(|line| line.trim().is_empty() || line.trim().starts_with('#')) {
            let problem = "found nothing, expected a field such as `implementation = \"raft\"` or \
                           `[[step]]`";
            return Err((Place(0), problem.to_owned()));
        }
        let raw: RawCase = toml::from_str(text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            let field = field_at(text, start).map(|field| format!("`{field}`: "));
            (Place(start), field.unwrap_or_default() + error.message())
        })?;
        let nodes = within(&raw.nodes, "nodes", 1, COUNT_MAX)?;
        let clients = within(&raw.clients, "clients", 1, COUNT_MAX as u32)?;
        let span = bounded(&raw.span, "span")?;
        let warm_up = bounded(&raw.warm_up, "warm-up")?;
        let names: Vec<_> = implementations::all().iter().map(|it| it.name).chain(RIVALS).collect();
        let implementation =
            raw.implementation.map(|it| one_of(it, "implementation", &names)).transpose()?;
        let states = sometimes::states(implementation.as_deref());
        let reaches = raw.reaches.map(|it| one_of(it, "reaches", &states)).transpose()?;
        if let Some(step) = raw.steps.get(STEPS_MAX) {
            let problem = format!("too many `[[step]]` tables, expected at most {STEPS_MAX}");
            return Err((Place::of(step), problem));
        }
        let mut steps = Vec::new();
        for step in raw.steps {
            let place = Place::of(&step);
            let (at, action) = step.into_inner().read(nodes, clients, place)?;
            if !allows_manual && matches!(action, Action::Manual(_)) {
                return Err((
                    place,
                    "found a manual step, which needs `Script::from_toml`".to_owned(),
                ));
            }
            steps.push((at, action));
        }
        steps.sort_by_key(|(at, _)| *at);
        let base = Case {
            implementation,
            scenario: raw.scenario,
            task: raw.task,
            breaks: raw.breaks,
            reaches,
            beyond: raw.beyond,
            world: raw.world,
            seed: raw.seed.0,
            nodes,
            clients,
            warm_up,
            span,
            core_first: raw.core_first,
            operator: raw.operator,
            recovery: raw.recovery,
            timing: raw.timing.map_or(Ok(Timing::default()), RawTiming::read)?,
            tells_ends: raw.tells_ends,
            steps: Vec::new(),
            faults_min: 0,
            served_min: 1,
        };
        Ok(Self { base, steps })
    }

    /// Serializes the script in the format that [`Script::from_toml`] reads.
    pub fn to_toml(&self) -> String {
        let case = &self.base;
        let raw = RawCase {
            scenario: case.scenario.clone(),
            implementation: case.implementation.clone().map(|it| Spanned::new(0..0, it)),
            task: case.task.clone(),
            breaks: case.breaks,
            reaches: case.reaches.clone().map(|it| Spanned::new(0..0, it)),
            beyond: case.beyond.clone(),
            world: case.world,
            seed: Seed(case.seed),
            nodes: Spanned::new(0..0, case.nodes),
            clients: Spanned::new(0..0, case.clients),
            warm_up: Spanned::new(0..0, Span(case.warm_up)),
            span: Spanned::new(0..0, Span(case.span)),
            core_first: case.core_first,
            operator: case.operator,
            recovery: case.recovery,
            timing: Some(RawTiming::write(&case.timing)),
            tells_ends: case.tells_ends,
            steps: self.steps.iter().map(|it| Spanned::new(0..0, RawStep::write(it))).collect(),
        };
        toml::to_string(&raw).expect("a case is plain data")
    }
}

impl RawTiming {
    fn read(self) -> Parsed<Timing> {
        let usual = Timing::default();
        let range = |field: Option<Spanned<[Span; 2]>>, name, usual| match field {
            None => Ok(usual),
            Some(range) => {
                let [low, high] = *range.get_ref();
                if low.0 > high.0 || high.0 > DURATION_MAX {
                    let problem = format!("`{name}` must be [low, high], at most 1h");
                    return Err((Place::of(&range), problem));
                }
                Ok(low.0..=high.0)
            }
        };
        Ok(Timing {
            latency: range(self.latency, "latency", usual.latency)?,
            client_latency: range(self.client_latency, "client-latency", usual.client_latency)?,
            sync: range(self.sync, "sync", usual.sync)?,
        })
    }

    fn write(timing: &Timing) -> Self {
        let range = |range: &std::ops::RangeInclusive<Duration>| {
            Some(Spanned::new(0..0, [Span(*range.start()), Span(*range.end())]))
        };
        Self {
            latency: range(&timing.latency),
            client_latency: range(&timing.client_latency),
            sync: range(&timing.sync),
        }
    }
}

impl BadCase {
    fn at(text: &str, Place(start): Place, problem: String) -> Self {
        let before = text.get(..start).unwrap_or(text);
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        Self { line, column, problem }
    }
}

/// Returns the name of the field whose value contains the offset `start`, if the name is on the same line.
fn field_at(text: &str, start: usize) -> Option<&str> {
    let line = text.get(..start)?.rsplit('\n').next()?;
    line.split_once('=').map(|(field, _)| field.trim())
}
