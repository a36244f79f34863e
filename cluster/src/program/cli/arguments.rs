//! Lenient command-line parsing that tolerates common variations from users, scripts and environment files.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Command, Id};

use crate::net::node_list::{clean, list};

/// Parses the arguments of this process like [`clap::Parser::parse`], but tolerates common variations in all options,
/// positional arguments and their environment variables:
///
/// - White space, line endings, a byte order mark and quotes around a value are ignored.
/// - The items of a list may be separated by commas, semicolons or white space. Empty items are ignored.
/// - Integers may have separators, as in `100_000` and `100,000`.
/// - A choice among fixed names ignores case.
/// - An empty variable counts as unset.
/// - The options of a command may follow its subcommand, as in `members forget 4 --timeout 1m`.
///
/// Values of type `String` or `OsString`, paths that exist as typed, and all words after `--` are left unchanged.
///
/// Prints a message and exits if the arguments are invalid or request help.
pub fn arguments<T: clap::Parser>() -> T {
    let words = platform::process::arguments().into_iter();
    if platform::is_simulated() {
        // A simulated process must neither see the real variables nor end the real process.
        return parse(words, |_| Some(OsString::new())).unwrap_or_else(|error| {
            crate::complain!("{error}");
            platform::process::exit(super::Exit::Usage.into())
        });
    }
    parse(words, |name| std::env::var_os(name)).unwrap_or_else(|error| error.exit())
}

fn parse<T: clap::Parser>(
    words: impl Iterator<Item = OsString>,
    variable: impl Fn(&OsStr) -> Option<OsString>,
) -> Result<T, clap::Error> {
    let mut built = T::command();
    built.build();
    let words = normalize(&built, words, &variable);
    let mut command = relax(T::command(), &variable);
    let mut matches = command.try_get_matches_from_mut(words)?;
    T::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Makes choices ignore case, and detaches empty variables from their options.
fn relax(command: Command, variable: &impl Fn(&OsStr) -> Option<OsString>) -> Command {
    let is_empty = |value: OsString| clean(&value.to_string_lossy()).is_empty();
    let relax_arg = |mut arg: Arg| {
        if arg.get_action().takes_values() && !arg.get_possible_values().is_empty() {
            arg = arg.ignore_case(true);
        }
        match arg.get_env().and_then(variable).is_some_and(is_empty) {
            true => arg.env(None),
            false => arg,
        }
    };
    command.mut_args(relax_arg).mut_subcommands(|command| relax(command, variable))
}

/// The program or one of its subcommands, with the words that belong to it.
struct Level<'a> {
    command: &'a Command,
    words: Vec<OsString>,
    given: Vec<&'a Id>,
}

impl<'a> Level<'a> {
    fn new(command: &'a Command, name: Option<OsString>) -> Self {
        Self { command, words: Vec::from_iter(name), given: Vec::new() }
    }
}

/// Rewrites `words` to the form that clap expects. Unknown words are left for clap to report.
fn normalize(
    command: &Command,
    words: impl Iterator<Item = OsString>,
    variable: &impl Fn(&OsStr) -> Option<OsString>,
) -> Vec<OsString> {
    let mut words = words.peekable();
    let (mut levels, mut position) = (vec![Level::new(command, words.next())], 0);
    let is_value = |word: &OsString| !word.as_encoded_bytes().starts_with(b"-");
    while let Some(word) = words.next_if(|word| word != "--") {
        let (text, last) = (word.to_string_lossy(), levels.len() - 1);
        let command = levels[last].command;
        // A script with CRLF line endings appends a carriage return to the last word.
        let name = text.split('=').next().unwrap_or_default().trim_end_matches('\r');
        // clap accepts the option of a command only before its subcommand.
        let owner = levels.iter_mut().rev().find_map(|it| Some((option(it.command, name)?, it)));
        if let Some((arg, Level { words: normal, given, .. })) = owner {
            given.push(arg.get_id());
            match word.to_str().map(|text| text.split_once('=')) {
                None => normal.push(word),
                Some(Some((_, typed))) => normal.push(assignment(name, &value(arg, typed.into()))),
                Some(None) => {
                    normal.push(name.into());
                    let takes_value = arg.get_action().takes_values();
                    let Some(mut typed) = words.next_if(|it| takes_value && is_value(it)) else {
                        continue;
                    };
                    // The shell splits `1, 2` into two words. Join them if the command has no positional arguments or
                    // subcommands.
                    while !command.has_subcommands()
                        && command.get_positionals().next().is_none()
                        && typed.as_encoded_bytes().ends_with(b",")
                        && let Some(more) = words.next_if(is_value)
                    {
                        typed.push(more);
                    }
                    normal.push(value(arg, typed));
                }
            }
        } else if let Some(subcommand) = command.find_subcommand(text.trim_end_matches('\r')) {
            levels.push(Level::new(subcommand, Some(subcommand.get_name().into())));
            position = 0;
        } else if let Some(arg) =
            command.get_positionals().nth(position).filter(|_| is_value(&word))
            && !arg.is_last_set()
        {
            position += usize::from(!matches!(arg.get_action(), ArgAction::Append));
            levels[last].words.push(value(arg, word));
        } else if word != "\r" {
            levels[last].words.push(word);
        }
    }
    let (mut normal, last) = (Vec::new(), levels.len() - 1);
    for (depth, Level { command, words, given }) in levels.into_iter().enumerate() {
        // The last subcommand has a copy of each global option.
        let is_missing =
            |arg: &&Arg| (depth == last || !arg.is_global_set()) && !given.contains(&arg.get_id());
        let missing = command.get_arguments().filter(is_missing);
        normal.extend(words);
        normal.extend(missing.filter_map(|arg| variable_as_option(arg, variable)));
    }
    normal.extend(words);
    normal
}

/// Returns the variable of `arg` as an option if its value needs rewriting, because clap reads variables itself.
fn variable_as_option(
    arg: &Arg,
    variable: &impl Fn(&OsStr) -> Option<OsString>,
) -> Option<OsString> {
    let (long, typed) = (arg.get_long()?, variable(arg.get_env()?)?);
    let rewritten = value(arg, typed.clone());
    (rewritten != typed && !rewritten.is_empty())
        .then(|| assignment(&format!("--{long}"), &rewritten))
}

/// Returns the option of `command` with this name, which includes its dashes.
fn option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| match name.strip_prefix("--") {
        Some(long) => {
            arg.get_long() == Some(long)
                || arg.get_all_aliases().is_some_and(|it| it.contains(&long))
        }
        None => arg.get_short().is_some_and(|short| name == format!("-{short}")),
    })
}

fn assignment(option: &str, value: &OsStr) -> OsString {
    [option.as_ref(), value].join(OsStr::new("="))
}

/// Normalizes a value of `arg`.
fn value(arg: &Arg, typed: OsString) -> OsString {
    let parsed = arg.get_value_parser().type_id();
    let is = |types: &[TypeId]| types.iter().any(|it| parsed == *it);
    let is_data = is(&[TypeId::of::<String>(), TypeId::of::<OsString>()])
        || (is(&[TypeId::of::<PathBuf>()])
            && platform::fs::exists(Path::new(&typed)).unwrap_or(false));
    let Some(text) = typed.to_str().filter(|_| !is_data).map(clean) else { return typed };
    if arg.get_value_delimiter() == Some(',') {
        list(text).into()
    } else if is(&[
        TypeId::of::<u16>(),
        TypeId::of::<u32>(),
        TypeId::of::<u64>(),
        TypeId::of::<usize>(),
    ]) {
        integer(text).unwrap_or_else(|| text.to_owned()).into()
    } else {
        text.into()
    }
}

/// Removes the separators of an integer whose digits are in groups of three.
fn integer(text: &str) -> Option<String> {
    let groups: Vec<_> = text.split([',', '_', ' ']).collect();
    let is_grouped =
        (1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|it| it.len() == 3);
    let digits = groups.concat();
    (is_grouped && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(digits)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::NodeId;
    use crate::program::cli::node;

    #[derive(Clone, Copy, PartialEq, Debug, clap::ValueEnum)]
    enum Choice {
        All,
        Leader,
    }

    #[derive(PartialEq, Debug, clap::Parser)]
    enum Program {
        Run {
            #[arg(long, env = "TEST_VOTERS", value_delimiter = ',', value_parser = node)]
            voters: Vec<NodeId>,
            #[arg(long, env = "TEST_FILE")]
            file: Option<PathBuf>,
            #[arg(long, short, alias = "number")]
            count: Option<u64>,
            #[arg(long)]
            choice: Option<Choice>,
            #[arg(long)]
            flag: bool,
        },
        Put {
            #[arg(long, value_delimiter = ',', value_parser = node)]
            voters: Vec<NodeId>,
            key: String,
            #[arg(value_delimiter = ',', value_parser = node)]
            nodes: Vec<NodeId>,
            #[arg(last = true)]
            command: Vec<OsString>,
        },
        Members {
            #[arg(long, env = "TEST_VOTERS", value_delimiter = ',', value_parser = node)]
            voters: Vec<NodeId>,
            #[command(subcommand)]
            action: Action,
        },
    }

    #[derive(PartialEq, Debug, clap::Subcommand)]
    enum Action {
        List,
    }

    fn parsed(words: &[&str], variables: &[(&str, &str)]) -> Result<Program, String> {
        let words = ["program"].iter().chain(words).map(OsString::from);
        let variable = |name: &OsStr| Some(variables.iter().find(|it| it.0 == name)?.1.into());
        parse(words, variable).map_err(|error| error.to_string())
    }

    /// Parses without any rewriting.
    fn strict(line: &str) -> Result<Program, String> {
        Ok(clap::Parser::try_parse_from(format!("program {line}").split(' ')).expect("it is valid"))
    }

    #[test]
    fn option_values_parse_the_same_despite_whitespace_case_and_separators() {
        for (typed, meant) in [
            (&["run", "--voters", "1, 2,"][..], "run --voters 1,2"),
            (&["run", "--voters=\u{feff}N1 2;3\r\n"], "run --voters 1,2,3"),
            (&["run", "--voters", "1,", "2", "--flag\r"], "run --voters 1,2 --flag"),
            (&["run", "--count", "100,000", "\r"], "run --count 100000"),
            (&["run", "--count", " 1_000\r"], "run --count 1000"),
            (&["run", "--choice", "LEADER\r"], "run --choice leader"),
            (&["run", "--file", "no-such-file\r"], "run --file no-such-file"),
            (&["run\r"], "run"),
            (&["run", "-c", "1,000", "--flag", "\r"], "run --count 1000 --flag"),
            (&["run", "--number", "1,000"], "run --count 1000"),
            (&["members", "--voters", "1,", "list"], "members --voters 1 list"),
            (&["members", "list", "--voters", "1,", "2"], "members --voters 1,2 list"),
            (&["put", "--voters", "1,", "2", "3,", "4, 5,"], "put --voters 1 2 3,4,5"),
        ] {
            assert_eq!(parsed(typed, &[]), strict(meant), "{typed:?}");
        }
    }

    #[test]
    fn environment_variables_are_normalized_and_options_override_them() {
        let variables = [("TEST_VOTERS", "\"1, 2,\"\r"), ("TEST_FILE", "\r")];
        assert_eq!(parsed(&["run"], &variables), strict("run --voters 1,2"));
        assert_eq!(parsed(&["run", "--voters", "3"], &variables), strict("run --voters 3"));
        assert_eq!(parsed(&["members", "list"], &variables), strict("members --voters 1,2 list"));
        for words in [["members", "--voters", "3", "list"], ["members", "list", "--voters", "3"]] {
            assert_eq!(parsed(&words, &variables), strict("members --voters 3 list"));
        }
    }

    #[test]
    fn keys_existing_paths_and_trailing_commands_are_not_normalized() {
        let (key, command) = (" \"a, b\"\r", ["--voters", "1, 2,\r"]);
        let expected = Program::Put {
            voters: Vec::new(),
            key: key.to_owned(),
            nodes: Vec::new(),
            command: command.map(OsString::from).to_vec(),
        };
        assert_eq!(parsed(&["put", key, "--", command[0], command[1]], &[]), Ok(expected));
        let file = tempfile::Builder::new().suffix(" ").tempfile().expect("a file");
        let run = parsed(&["run", "--file", file.path().to_str().expect("text")], &[]);
        assert_matches!(run, Ok(Program::Run { file: Some(path), .. }) if path == file.path());
    }

    #[test]
    fn ambiguous_numbers_and_empty_lists_are_refused_as_option_values() {
        for [option, typed] in [["--count", "1,5"], ["--count", "1.000"], ["--voters", ","]] {
            let refused = parsed(&["run", option, typed], &[]);
            assert!(refused.is_err_and(|error| error.contains(option)), "{typed:?}");
        }
    }
}
