//! `cargo xtask play`: a web page for running the patterns and injecting faults interactively.

#[cfg(feature = "browser")]
mod browser;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, bail};
use cluster::command::say;
use teaching::play::Server;

#[cfg(feature = "browser")]
pub(crate) use browser::write;

/// The compilation target for browsers.
pub(crate) const TARGET: &str = "wasm32-unknown-unknown";

/// Open a web page where you can run any pattern and inject faults by hand.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The port to listen on, on localhost only; 0 picks a free port
    #[arg(long, default_value_t = 7529)]
    port: u16,
    /// Print the page's URL without opening a browser
    #[arg(long)]
    no_browser: bool,
    /// Instead of serving the page, write a static version to this directory. It runs entirely in the browser, so any
    /// web server can host it
    #[arg(long = "static", value_name = "DIR", conflicts_with_all = ["port", "no_browser"])]
    dir: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    if let Some(dir) = &args.dir {
        check_target()?;
        return write(dir, dir);
    }
    let port = args.port;
    let server = Server::bind(port)
        .with_context(|| format!("--port {port}: expected a free port, or 0 for any"))?;
    let url = server.url();
    say!("{url}  (press Ctrl-C to stop)")?;
    if !args.no_browser {
        open(&url);
    }
    server.run();
    Ok(ExitCode::SUCCESS)
}

/// Reruns this command in a build with the `browser` feature, which can write the static page.
#[cfg(not(feature = "browser"))]
pub(crate) fn write(_dir: &Path, _site: &Path) -> anyhow::Result<ExitCode> {
    crate::rebuild::again_with("browser")
}

/// Fails with installation instructions if the WebAssembly target is missing.
pub(crate) fn check_target() -> anyhow::Result<()> {
    let mut rustc = Command::new("rustc");
    let asked = rustc.args(["--print", "target-libdir", "--target", TARGET]).output();
    let dir = asked.context("cannot start rustc")?.stdout;
    if !Path::new(String::from_utf8_lossy(&dir).trim()).is_dir() {
        bail!(
            "the static playground needs the target {TARGET}: `rustup target add {TARGET}` installs it"
        );
    }
    Ok(())
}

/// Tries to open `url` in the user's browser. Errors are ignored, because the URL has already been printed.
fn open(url: &str) {
    let program = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let _ = Command::new(program).arg(url).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
}
