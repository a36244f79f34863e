//! The index page: every verdict, the runs behind it, and a link to each counterexample.

use std::time::Duration;

use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use super::{file_name, page, theme_button};
use crate::checkers::guarantee::Guarantee;
use crate::implementation::{Implementation, World};
use crate::report::marks;
use crate::suite::{Cell, Finding, Verdict};

const STYLE: &str = include_str!("index.css");
const SCRIPT: &str = include_str!("js/filter.js");

/// The data that the index page shows in addition to the result cells.
#[derive(Clone, Debug)]
pub struct Extras<'a> {
    /// The implementations that were tested, with their claims.
    pub implementations: &'a [Implementation],
    /// The maximum number of seeds per simulated cell.
    pub seeds: u64,
    /// The wall-clock duration of the whole suite.
    pub took: Option<Duration>,
    /// The names of the existing failure pages, as returned by [`file_name`]. A finding without a page shows only its
    /// replay command.
    pub pages: &'a [String],
    /// The rare states, each with the number of runs that reached it.
    pub coverage: &'a [Sometimes],
    /// The planted bugs, each with the check that caught it.
    pub mutants: &'a [Killed],
}

/// A coverage assertion: a rare state that at least some runs should reach.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sometimes {
    /// The pattern that the state belongs to.
    pub pattern: String,
    /// A description of the state.
    pub state: String,
    /// The number of runs that reached the state.
    pub runs: u64,
}

/// The result of testing a planted bug.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Killed {
    /// A description of the bug.
    pub mutant: String,
    /// The pattern that contains the bug.
    pub pattern: String,
    /// The check that caught the bug, or `None` if the bug was not caught.
    pub by: Option<String>,
    /// The number of seeds needed to catch the bug.
    pub seeds: u64,
    /// Whether the change is harmless, in which case no check may flag it.
    pub harmless: bool,
}

impl Killed {
    /// Returns `true` if the result is as expected: a real bug was caught, or a harmless change was not flagged.
    pub fn is_right(&self) -> bool {
        self.by.is_some() != self.harmless
    }
}

/// Renders the index page as one HTML file that depends only on the failure pages that it links to.
pub fn index(cells: &[Cell], extras: &Extras<'_>) -> String {
    index_with(cells, extras, &Drills::default())
}

/// The part of the index page that reports the operator drills.
#[derive(Default)]
pub(in crate::report) struct Drills {
    /// The number of drills that failed.
    pub(in crate::report) failed: usize,
    /// The results. They follow the headline if a drill failed, and otherwise come last.
    pub(in crate::report) section: Markup,
}

pub(super) fn index_with(cells: &[Cell], extras: &Extras<'_>, drills: &Drills) -> String {
    let body = html! {
        a.skip href="#matrix" { "Go to the matrix" }
        header.top {
            nav aria-label="Breadcrumb" { strong { "Conformance" } }
            (theme_button())
        }
        main {
            (headline(cells, extras, drills.failed))
            @if drills.failed > 0 { (drills.section) }
            (summary(cells, extras))
            section #matrix aria-labelledby="matrix-title" {
                div.bar {
                    h2 #matrix-title { "By scenario" }
                    label.filter {
                        "Filter " input #filter type="search" placeholder="raft, partition, broken …"
                            autocomplete="off" spellcheck="false";
                    }
                    output #matches for="filter" {}
                }
                (key())
                @for implementation in extras.implementations {
                    @for world in worlds(cells) {
                        (matrix(implementation, world, cells, extras))
                    }
                }
            }
            (coverage(extras.coverage))
            (mutants(extras.mutants))
            @if drills.failed == 0 { (drills.section) }
        }
    };
    page("Conformance", STYLE, &body, SCRIPT)
}

/// Returns the distinct worlds that occur in `cells`.
fn worlds(cells: &[Cell]) -> impl Iterator<Item = World> {
    World::ALL.into_iter().filter(|world| cells.iter().any(|cell| cell.world == *world))
}

fn headline(cells: &[Cell], extras: &Extras<'_>, failed_drills: usize) -> Markup {
    let vacuous =
        cells.iter().filter(|cell| matches!(cell.verdict, Verdict::Vacuous { .. })).count();
    let broken = cells.iter().filter(|cell| cell.failed()).count() - vacuous;
    let runs: u64 = cells.iter().map(|cell| cell.totals.runs).sum();
    let events: u64 = cells.iter().map(|cell| cell.totals.events).sum();
    let calls: u64 = cells.iter().map(|cell| cell.totals.calls).sum();
    let faults: u64 = cells.iter().map(|cell| cell.totals.faults).sum();
    let simulated: Duration =
        cells.iter().filter(|cell| cell.world == World::Sim).map(|cell| cell.totals.elapsed).sum();
    let took = extras.took.map(|took| format!("{:.0} s", took.as_secs_f64()));
    let mut totals = vec![
        ("runs", thousands(runs)),
        ("seeds per cell, at most", thousands(extras.seeds)),
        ("simulated time", format!("{:.1} h", simulated.as_secs_f64() / 3_600.0)),
        ("simulated events", thousands(events)),
        ("calls", thousands(calls)),
        ("faults", thousands(faults)),
    ];
    totals.extend(took.map(|took| ("took", took)));
    let plural = if failed_drills == 1 { "" } else { "s" };
    let drills = format!("{failed_drills} operator drill{plural} failed.");
    html! {
        section.verdicts aria-labelledby="verdict" {
            @if broken + vacuous == 0 && failed_drills > 0 {
                p.kind.broken { span.mark aria-hidden="true" { (marks::BROKEN) } " Operator drills" }
                h1 #verdict { (drills) }
            } @else if broken + vacuous == 0 && runs == 0 {
                p.kind { span.mark aria-hidden="true" { "—" } " " (cells.len()) " cells" }
                h1 #verdict { "Nothing was run." }
            } @else if broken + vacuous == 0 {
                p.kind.held { span.mark aria-hidden="true" { "✓" } " " (cells.len()) " cells" }
                h1 #verdict { "Every claim held." }
            } @else {
                p.kind.broken {
                    span.mark aria-hidden="true" { (marks::BROKEN) }
                    " " (broken + vacuous) " of " (cells.len()) " cells"
                }
                h1 #verdict {
                    @if broken > 0 { "Claims were broken in " (broken) " of " (cells.len()) " cells." }
                    @if broken > 0 && vacuous > 0 { " " }
                    @if vacuous > 0 { "Some run proved nothing in " (vacuous) "." }
                    @if failed_drills > 0 { " " (drills) }
                }
            }
            dl.totals {
                @for (name, value) in totals { div { dt { (name) } dd { (value) } } }
            }
        }
    }
}

/// Formats `number` with a thin space as the thousands separator.
fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push('\u{2009}');
        }
        text.push(digit);
    }
    text
}

/// The result that a cell of the matrix shows for one guarantee.
enum Word<'a> {
    /// The guarantee held in this number of runs.
    Holds(u64),
    /// The guarantee is claimed and was violated.
    Broken(&'a Finding),
    /// The guarantee is not claimed, and the finding is a counterexample.
    Counterexample(&'a Finding),
    /// The guarantee is claimed, but was violated in a scenario outside the implementation's fault model.
    Beyond(&'a Finding),
    /// The guarantee is not claimed, and no run violated it.
    NotClaimed,
    /// At least one run was vacuous and proved nothing.
    Unknown(&'a str),
    /// The implementation does not support the scenario's fault.
    CannotTake(&'a str),
    /// The guarantee was not checked, because it is not observable in this world or no run exercised it.
    NotJudged,
}

impl<'a> Word<'a> {
    fn of(implementation: &Implementation, guarantee: Guarantee, cell: &'a Cell) -> Self {
        if !implementation.judges_in(guarantee, cell.world) {
            return Self::NotJudged;
        }
        match &cell.verdict {
            Verdict::CannotTake { why } => Self::CannotTake(why),
            Verdict::Vacuous { why, .. } => Self::Unknown(why),
            Verdict::Judged { broken, counterexamples } => {
                let is_it = |finding: &&Finding| finding.guarantee == guarantee;
                if let Some(finding) = broken.iter().find(is_it) {
                    return Self::Broken(finding);
                }
                let claimed = implementation.claims.contains(&guarantee);
                match (counterexamples.iter().find(is_it), cell.at_stake(guarantee)) {
                    (Some(finding), _) if claimed => Self::Beyond(finding),
                    (Some(finding), _) => Self::Counterexample(finding),
                    (None, _) if !claimed || cell.beyond => Self::NotClaimed,
                    (None, 0) => Self::NotJudged,
                    (None, runs) => Self::Holds(runs),
                }
            }
        }
    }

    /// Returns a symbol that is legible without colour, a CSS class and a label.
    fn look(&self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Holds(_) => (marks::HOLDS, "held", "holds"),
            Self::Broken(_) => (marks::BROKEN, "broken", "broken"),
            Self::Counterexample(_) => (marks::COUNTEREXAMPLE, "open", "not claimed"),
            Self::Beyond(_) => (marks::BEYOND, "open", "beyond what is claimed"),
            Self::NotClaimed => (marks::NOT_CLAIMED, "open", "not claimed"),
            Self::Unknown(_) => (marks::UNDECIDED, "unknown", "unknown"),
            Self::CannotTake(_) => (marks::NOT_APPLICABLE, "none", "cannot take"),
            Self::NotJudged => (marks::NOT_APPLICABLE, "none", "not judged here"),
        }
    }

    /// Returns the severity of the result. Higher is worse.
    fn rank(&self) -> u8 {
        match self {
            Self::Broken(_) => 7,
            Self::Counterexample(_) => 6,
            Self::Unknown(_) => 5,
            Self::Holds(_) => 4,
            Self::Beyond(_) => 3,
            Self::NotClaimed => 2,
            Self::CannotTake(_) => 1,
            Self::NotJudged => 0,
        }
    }
}

fn key() -> Markup {
    html! {
        p.key {
            span.held { (marks::HOLDS) " holds" }
            span.broken { (marks::BROKEN) " broken" }
            span.unknown { (marks::UNDECIDED) " unknown" }
            span.open { (marks::COUNTEREXAMPLE) " not claimed, and broken" }
            span.open { (marks::NOT_CLAIMED) " not claimed" }
            span.open { (marks::BEYOND) " broken beyond what is claimed" }
            span.none { (marks::NOT_APPLICABLE) " cannot take the fault, or not observable in this world" }
        }
    }
}

/// Renders a cell's result for one guarantee, with a link to the failure page if there is a finding.
fn word(word: &Word<'_>, cell: &Cell, extras: &Extras<'_>) -> Markup {
    let (mark, class, text) = word.look();
    html! {
        @match word {
            Word::Broken(finding) | Word::Counterexample(finding) | Word::Beyond(finding) => {
                (linked(finding, cell, extras, html! {
                    span.mark aria-hidden="true" { (mark) }
                    span.sr { (text) ", " }
                    " seed " (finding.seed)
                }, class))
            },
            Word::Holds(runs) => {
                span class=(class) title={ "holds in " (runs) " runs" } {
                    span.mark aria-hidden="true" { (mark) } span.sr { (text) } " " (runs)
                }
            },
            Word::Unknown(why) | Word::CannotTake(why) => {
                span class=(class) title=(why) {
                    span.mark aria-hidden="true" { (mark) } span.sr { (text) ": " (why) }
                }
            },
            Word::NotClaimed | Word::NotJudged => {
                span class=(class) title=(text) {
                    span.mark aria-hidden="true" { (mark) } span.sr { (text) }
                }
            },
        }
    }
}

/// Renders `text` as a link to the page of `finding`, or as plain text if that page does not exist.
fn linked(
    finding: &Finding,
    cell: &Cell,
    extras: &Extras<'_>,
    text: Markup,
    class: &str,
) -> Markup {
    let Cell { implementation, scenario, world, .. } = cell;
    let guarantee = Some(finding.guarantee);
    let name = file_name(implementation, scenario, *world, finding.seed, guarantee);
    let title = format!("{}\n{}", finding.what, cell.replay(finding.seed));
    html! {
        @if extras.pages.contains(&name) {
            a class=(class) href=(name) title=(title) { (text) }
        } @else {
            span class=(class) title=(title) { (text) }
        }
    }
}

/// Renders the table of each implementation's overall result per guarantee, across all scenarios.
fn summary(cells: &[Cell], extras: &Extras<'_>) -> Markup {
    let judged: Vec<Guarantee> = Guarantee::ALL
        .into_iter()
        .filter(|&guarantee| extras.implementations.iter().any(|it| it.judges(guarantee)))
        .collect();
    html! {
        section aria-labelledby="guarantees" {
            h2 #guarantees { "By guarantee" }
            div.scroll tabindex="0" role="region" aria-labelledby="guarantees" {
                table.matrix {
                    caption.sr { "The result for each guarantee and implementation across all runs" }
                    thead { tr {
                        td {}
                        @for implementation in extras.implementations {
                            th scope="col" title=(implementation.summary) { (implementation.name) }
                        }
                    } }
                    tbody {
                        @for &guarantee in &judged {
                            tr data-words={ (guarantee.name()) } {
                                th scope="row" { (guarantee.name()) }
                                @for implementation in extras.implementations {
                                    td { (overall(implementation, guarantee, cells, extras)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Renders the worst result across all cells. If the guarantee held, shows the total number of runs.
fn overall(
    implementation: &Implementation,
    guarantee: Guarantee,
    cells: &[Cell],
    extras: &Extras<'_>,
) -> Markup {
    let own = cells.iter().filter(|cell| cell.implementation == implementation.name);
    let words = own.map(|cell| (Word::of(implementation, guarantee, cell), cell));
    let (mut runs, mut worst) = (0, None::<(Word<'_>, &Cell)>);
    for (found, cell) in words {
        if let Word::Holds(more) = found {
            runs += more;
        }
        if worst.as_ref().is_none_or(|(known, _)| known.rank() < found.rank()) {
            worst = Some((found, cell));
        }
    }
    html! {
        @match worst {
            None => {},
            Some((Word::NotJudged, _)) if !implementation.judges(guarantee) => span.none { "–" },
            Some((Word::Holds(_), cell)) => (word(&Word::Holds(runs), cell, extras)),
            Some((found @ (Word::Broken(_) | Word::Counterexample(_) | Word::Beyond(_)), cell)) => {
                (word(&found, cell, extras)) span.dim { " " (cell.scenario) }
            },
            Some((found, cell)) => (word(&found, cell, extras)),
        }
    }
}

/// Renders the matrix of one implementation in one world, with a row per scenario and a column per guarantee.
fn matrix(
    implementation: &Implementation,
    world: World,
    cells: &[Cell],
    extras: &Extras<'_>,
) -> Markup {
    let rows: Vec<&Cell> = cells
        .iter()
        .filter(|cell| cell.implementation == implementation.name && cell.world == world)
        .collect();
    let judged: Vec<Guarantee> =
        Guarantee::ALL.into_iter().filter(|&it| implementation.judges_in(it, world)).collect();
    let title = format!("{}-{world}", implementation.name);
    html! {
        @if !rows.is_empty() {
            section.one data-words={ (implementation.name) " " (world) } aria-labelledby=(title) {
                h3 id=(title) {
                    (implementation.name) span.dim { " in " (world) ": " (implementation.summary) }
                }
                div.scroll tabindex="0" role="region" aria-labelledby=(title) {
                    table.matrix {
                        thead { tr {
                            td {}
                            @for guarantee in &judged {
                                th scope="col" { (guarantee.name())
                                    @if !implementation.claims.contains(guarantee) {
                                        span.dim { " (not claimed)" }
                                    }
                                }
                            }
                            th scope="col" { "calls served" }
                            th scope="col" { "faults" }
                        } }
                        tbody { @for cell in &rows { (row(implementation, &judged, cell, extras)) } }
                    }
                }
            }
        }
    }
}

fn row(
    implementation: &Implementation,
    judged: &[Guarantee],
    cell: &Cell,
    extras: &Extras<'_>,
) -> Markup {
    let words: Vec<Word<'_>> =
        judged.iter().map(|&guarantee| Word::of(implementation, guarantee, cell)).collect();
    let mut said: Vec<&str> = words.iter().map(|word| word.look().2).collect();
    said.sort_unstable();
    said.dedup();
    let said = said.join(" ");
    html! {
        tr data-words={ (implementation.name) " " (cell.world) " " (cell.scenario) " " (said) } {
            th scope="row" { (cell.scenario) }
            @match &cell.verdict {
                Verdict::CannotTake { why } => {
                    td.wide colspan=(judged.len()) { span.none { (marks::NOT_APPLICABLE) " cannot take: " (why) } }
                },
                Verdict::Vacuous { seed, why } => {
                    td.wide colspan=(judged.len()) {
                        span.unknown { "? unknown, seed " (seed) ": " (why) }
                        br; code { (cell.replay(*seed)) }
                    }
                },
                Verdict::Judged { .. } => {
                    @for found in &words { td { (word(found, cell, extras)) } }
                },
            }
            td.number { (thousands(cell.totals.served)) " of " (thousands(cell.totals.calls)) }
            td.number { (thousands(cell.totals.faults)) }
        }
    }
}

fn coverage(states: &[Sometimes]) -> Markup {
    let missed = states.iter().filter(|state| state.runs == 0).count();
    html! {
        @if !states.is_empty() {
            section aria-labelledby="coverage" {
                h2 #coverage { "Rare states " span.dim {
                    (states.len() - missed) " of " (states.len()) " reached"
                } }
                div.scroll tabindex="0" role="region" aria-labelledby="coverage" {
                    table.list {
                        thead { tr { th scope="col" { "pattern" } th scope="col" { "state" }
                            th.number scope="col" { "runs" } } }
                        tbody { @for state in states {
                            tr data-words={ (state.pattern) " " (state.state)
                                @if state.runs == 0 { " never reached" } } {
                                td { (state.pattern) }
                                td { (state.state) @if state.runs == 0 {
                                    span.broken { span.mark { " " (marks::BROKEN) } " never reached" } } }
                                td.number { (thousands(state.runs)) }
                            }
                        } }
                    }
                }
            }
        }
    }
}

fn mutants(mutants: &[Killed]) -> Markup {
    let bugs = mutants.iter().filter(|mutant| !mutant.harmless).count();
    let caught = mutants.iter().filter(|mutant| !mutant.harmless && mutant.by.is_some()).count();
    html! {
        @if !mutants.is_empty() {
            section aria-labelledby="mutants" {
                h2 #mutants { "Planted bugs " span.dim { (caught) " of " (bugs) " caught" } }
                div.scroll tabindex="0" role="region" aria-labelledby="mutants" {
                    table.list {
                        thead { tr { th scope="col" { "pattern" } th scope="col" { "bug" }
                            th scope="col" { "caught by" } th.number scope="col" { "seeds" } } }
                        tbody { @for mutant in mutants { (killed(mutant)) } }
                    }
                }
            }
        }
    }
}

fn killed(mutant: &Killed) -> Markup {
    let class = if mutant.is_right() { "held" } else { "broken" };
    let mark = if mutant.is_right() { marks::HOLDS } else { marks::BROKEN };
    let fate = match (&mutant.by, mutant.harmless) {
        (Some(by), false) => by.clone(),
        (None, false) => "nothing".to_owned(),
        (None, true) => "nothing, as expected: it is harmless".to_owned(),
        (Some(by), true) => format!("{by}, a false alarm: it is harmless"),
    };
    html! {
        tr data-words={ (mutant.pattern) " " (mutant.mutant) " " (fate) } {
            td { (mutant.pattern) }
            td { (mutant.mutant) }
            td { span class=(class) { span.mark aria-hidden="true" { (mark) } " " (fate) } }
            td.number { @if mutant.by.is_some() { (thousands(mutant.seeds)) } @else { "–" } }
        }
    }
}
