//! `--static DIR`: writes the playground page together with the simulator, compiled to WebAssembly.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use cluster::command::say;
use launcher::{cargo, root, step};
use teaching::play::{Engine, WORKER, page};
use wasm_bindgen_cli_support::Bindgen;

use super::TARGET;

/// Writes the page and its assets to `dir`. `site` is the directory to serve, which is or contains `dir`.
pub(crate) fn write(dir: &Path, site: &Path) -> anyhow::Result<ExitCode> {
    fs::create_dir_all(dir).with_context(|| format!("--static {}", dir.display()))?;
    let code = compile()?;
    let mut bindgen = Bindgen::new();
    bindgen.input_path(&code).out_name("playground").typescript(false).web(true)?;
    bindgen.generate(dir).with_context(|| code.display().to_string())?;
    for (name, text) in [("index.html", page(Engine::Browser)), ("worker.js", WORKER.to_owned())] {
        let file = dir.join(name);
        fs::write(&file, text).with_context(|| file.display().to_string())?;
    }
    say!(
        "{}: serve this directory with any web server; the page may not work from a file:// URL",
        site.display()
    )?;
    Ok(ExitCode::SUCCESS)
}

/// Compiles the playground to WebAssembly and returns the path of the module.
fn compile() -> anyhow::Result<PathBuf> {
    let mut build = cargo(&["rustc", "--quiet", "--release", "--package", "teaching", "--lib"]);
    build.args(["--crate-type", "cdylib", "--target", TARGET]);
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or(root().join("target"), PathBuf::from);
    build.arg("--target-dir").arg(&target);
    step("the playground for browsers", &mut build)?;
    Ok(target.join(TARGET).join("release/teaching.wasm"))
}
