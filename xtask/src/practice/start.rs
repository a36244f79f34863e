//! The exercise templates: each pattern's messages, with handlers left to fill in.
//!
//! Each template is generated from the reference solution, which marks the differences with line comments:
//!
//! | comment | effect on the template |
//! |---|---|
//! | `BEGIN SOLUTION`, `END SOLUTION` | omits the lines in between |
//! | `TEMPLATE: code` | inserts `code`, so that the incomplete program compiles and runs |

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use anyhow::{Context, bail};
use cluster::command::say;

/// The programming language of a template.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(super) enum Language {
    Python,
    Rust,
    Java,
}

/// A file's name and contents.
type Source = (&'static str, &'static str);

/// Embeds the file `$name` from a language's directory.
macro_rules! source {
    ($folder:literal, $name:literal) => {
        ($name, include_str!(concat!($folder, "/", $name)))
    };
}

impl Language {
    /// Returns the support library that communicates with the checker. All patterns share it.
    fn node(self) -> Source {
        match self {
            Self::Python => source!("python", "node.py"),
            Self::Rust => source!("rust", "node.rs"),
            Self::Java => source!("java", "Node.java"),
        }
    }

    /// Returns the reference solution for `pattern`.
    fn solution(self, pattern: &str) -> Source {
        match (self, pattern) {
            (Self::Python, "bully") => source!("python", "bully.py"),
            (Self::Python, "raft") => source!("python", "raft.py"),
            (Self::Python, "dlock") => source!("python", "dlock.py"),
            (Self::Python, "quorum") => source!("python", "quorum.py"),
            (Self::Rust, "bully") => source!("rust", "bully.rs"),
            (Self::Rust, "raft") => source!("rust", "raft.rs"),
            (Self::Rust, "dlock") => source!("rust", "dlock.rs"),
            (Self::Rust, "quorum") => source!("rust", "quorum.rs"),
            (Self::Java, "bully") => source!("java", "Bully.java"),
            (Self::Java, "raft") => source!("java", "Raft.java"),
            (Self::Java, "dlock") => source!("java", "Dlock.java"),
            (Self::Java, "quorum") => source!("java", "Quorum.java"),
            _ => unreachable!("clap only accepts known exercises"),
        }
    }

    /// Returns the command that compiles the program in `dir`, if the language needs that, and the command that runs
    /// it.
    fn commands(self, pattern: &str, dir: &str) -> (Option<String>, String) {
        let program = format!("{dir}/{pattern}");
        match self {
            Self::Python => (None, format!("python3 {program}.py")),
            Self::Rust => {
                let compile = format!("rustc --edition 2024 -O -o {program} {program}.rs");
                (Some(compile), Path::new(".").join(program).display().to_string())
            }
            Self::Java => {
                let (handlers, _) = self.solution(pattern);
                let class = handlers.trim_end_matches(".java");
                // The processes are short-lived, so tune the JVM for startup time instead of throughput.
                let quick = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1";
                (Some(format!("javac {dir}/*.java")), format!("java {quick} -cp {dir} {class}"))
            }
        }
    }
}

/// Returns `source` without the marked solutions.
fn template(source: &str) -> String {
    let (mut template, mut in_solution) = (String::new(), false);
    for line in source.lines() {
        let code = line.trim_start();
        let indent = &line[..line.len() - code.len()];
        let comment = code.strip_prefix("// ").or(code.strip_prefix("# ")).unwrap_or_default();
        match (comment, comment.strip_prefix("TEMPLATE: ")) {
            ("BEGIN SOLUTION", _) => in_solution = true,
            ("END SOLUTION", _) => in_solution = false,
            _ if in_solution => {}
            (_, Some(placeholder)) => template.extend([indent, placeholder, "\n"]),
            (_, None) => template.extend([line, "\n"]),
        }
    }
    template
}

/// Writes the template for `pattern` to `dir`, and prints the next steps.
///
/// # Errors
///
/// Fails if a file cannot be written, or if it already exists, because it may contain a student's work.
pub(super) fn write(pattern: &str, language: Language, dir: &Path) -> anyhow::Result<()> {
    let shown = dir.display().to_string();
    fs::create_dir_all(dir).with_context(|| shown.clone())?;
    let (handlers, node) = (language.solution(pattern), language.node());
    for (name, text) in [handlers, node] {
        let path = dir.join(name);
        if path.exists() {
            bail!("{} already exists: choose another folder with --dir", path.display());
        }
        let file = File::options().write(true).create_new(true).open(&path);
        let written = file.and_then(|mut file| file.write_all(template(text).as_bytes()));
        written.with_context(|| path.display().to_string())?;
    }
    say!("Complete the TODOs in {}, then run:\n", dir.join(handlers.0).display())?;
    let (compile, start) = language.commands(pattern, &shown);
    if let Some(compile) = compile {
        say!("{compile}")?;
    }
    say!("cargo xtask practice {pattern} --judge \"{start}\"")?;
    Ok(())
}
