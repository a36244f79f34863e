//! `cargo xtask check`: the verdict on a history that someone else recorded.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::builder::PossibleValuesParser;
use cluster::command::say;
use harness::checkers::linear::{Limits, Verdict};
use harness::checkers::recorded::{self, Format, Initial, ModelName, Options};

use crate::input;

/// Judge a history that someone else recorded.
///
/// Exits with 0 if it is linearizable, with 1 if it is not, and with 2 if there is no verdict: the
/// time or the memory ran out, the file is no such history, or it depends on what registers held at first.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The history
    file: PathBuf,
    /// What object it is of
    #[arg(long, short, value_parser = PossibleValuesParser::new(ModelName::ALL.map(ModelName::name)))]
    model: String,
    /// How it is written down (by default, what it begins like)
    #[arg(long, short, value_parser = PossibleValuesParser::new(format_names()))]
    format: Option<String>,
    /// What registers held at first: nil, a number, or any (by default, each nil or 0)
    #[arg(long, short, value_name = "VALUE", allow_negative_numbers = true)]
    initial: Option<Initial>,
    /// Let a read of nil match any value, as Knossos does. This can hide lost writes
    #[arg(long)]
    ignore_nil_reads: bool,
    /// After how many seconds to give up
    #[arg(long, short, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

/// The largest history: two million events, or about a gigabyte once it is read.
const MEBIBYTES_MAX: u64 = 128;
/// The most configurations kept in memory: about a gigabyte.
const STATES_MAX: usize = 20_000_000;

/// JSON has the maps of EDN in another syntax, which the reader detects.
const JSON: &str = "json";

fn format_names() -> impl Iterator<Item = &'static str> {
    Format::ALL.map(Format::name).into_iter().chain([JSON])
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let model = ModelName::named(&args.model).expect("clap let it through");
    let mut options = Options::default();
    options.format = args.format.as_deref().map(|name| match name {
        JSON => Format::Edn,
        _ => Format::named(name).expect("clap let it through"),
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
            "No call was answered with anything that could be wrong: this says nothing of the service."
        )?;
    }
    let is_corrected = |it| args.initial == Some(Initial::Value(0)) && it == Initial::Unset;
    Ok(match (judgement.verdict, analysis.explained_by) {
        (Verdict::Broken(_), Some(initial)) => {
            say!(
                "no verdict: that is so if registers were unset or held 0 at first, but not with --initial {initial}."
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

/// What no verdict exits with, as every command that could not be carried out.
const NO_VERDICT: u8 = 2;
