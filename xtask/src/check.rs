//! `cargo xtask check`: checks an externally recorded history for linearizability.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::builder::PossibleValuesParser;
use cluster::command::say;
use linearizability::recorded::{self, Format, Initial, ModelName, Options};
use linearizability::{Limits, Verdict};

use crate::input;

/// Check a recorded history for linearizability.
///
/// Exits with 0 if the history is linearizable, 1 if it is not, and 2 if there is no verdict. There is no verdict if
/// time or memory runs out, if the file is not a history of the given model, or if the result depends on the registers'
/// initial values.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The history file
    file: PathBuf,
    /// The model of the object that the history describes
    #[arg(long, short, value_parser = PossibleValuesParser::new(ModelName::ALL.map(ModelName::name)))]
    model: String,
    /// The file's format (detected from its beginning by default)
    #[arg(long, short, value_parser = PossibleValuesParser::new(format_names()))]
    format: Option<String>,
    /// The initial value of the registers: nil, a number, or any (by default, each register may start as nil or 0)
    #[arg(long, short, value_name = "VALUE", allow_negative_numbers = true)]
    initial: Option<Initial>,
    /// Let a read of nil match any value, as Knossos does. This can hide lost writes
    #[arg(long)]
    ignore_nil_reads: bool,
    /// The time limit in seconds
    #[arg(long, short, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

/// The maximum size of a history file: about two million events, which take about a gigabyte once parsed.
const MEBIBYTES_MAX: u64 = 128;
/// The maximum number of search states kept in memory, which take about a gigabyte.
const STATES_MAX: usize = 20_000_000;

/// The name of the JSON format. The EDN parser detects JSON and reads it as the same maps in another syntax.
const JSON: &str = "json";

fn format_names() -> impl Iterator<Item = &'static str> {
    Format::ALL.map(Format::name).into_iter().chain([JSON])
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let model = ModelName::named(&args.model).expect("validated by clap");
    let mut options = Options::default();
    options.format = args.format.as_deref().map(|name| match name {
        JSON => Format::Edn,
        _ => Format::named(name).expect("validated by clap"),
    });
    options.initial = args.initial;
    options.ignore_nil_reads = args.ignore_nil_reads;
    let time = Duration::from_secs(args.timeout);
    let limits = Limits { time: Some(time), states: STATES_MAX, steps: u64::MAX };
    let bytes = input::read(&args.file, MEBIBYTES_MAX).context("no verdict")?;
    let analysis = recorded::judge_with(&bytes, model, options, limits)
        .with_context(|| format!("no verdict: {}", args.file.display()))?;
    say!("{}: {analysis}", args.file.display())?;
    let judgement = analysis.judgement;
    if judgement.operations == judgement.unanswered {
        say!(
            "No operation returned a result to check, so this verdict proves nothing about the service."
        )?;
    }
    let is_corrected = |it| args.initial == Some(Initial::Value(0)) && it == Initial::Unset;
    Ok(match (judgement.verdict, analysis.explained_by) {
        (Verdict::Broken(_), Some(initial)) => {
            say!(
                "no verdict: the violation holds if registers were initially unset or 0, but not with --initial {initial}."
            )?;
            ExitCode::from(NO_VERDICT)
        }
        (Verdict::Holds, Some(initial)) if args.initial.is_none() || is_corrected(initial) => {
            let initial =
                if initial == Initial::Any { "nil or 0".to_owned() } else { initial.to_string() };
            say!("Registers are assumed to have held {initial} at first (--initial).")?;
            ExitCode::SUCCESS
        }
        (Verdict::Holds, _) => ExitCode::SUCCESS,
        (Verdict::Broken(_), None) => {
            if analysis.has_nil_reads {
                say!(
                    "A read of nil means an unset register; if it means an unknown result, add --ignore-nil-reads."
                )?;
            }
            ExitCode::FAILURE
        }
        (Verdict::Unknown(_), _) => ExitCode::from(NO_VERDICT),
    })
}

/// The exit code for "no verdict", the same as for any command that could not be executed.
const NO_VERDICT: u8 = 2;
