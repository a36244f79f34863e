//! The steps that run the tests, the benchmarks and the demos.

use launcher::{cargo, step};

use super::builds::Builds;

pub(super) fn test(builds: &Builds) -> anyhow::Result<()> {
    let mut test = cargo(&["xtask", "test", if builds.is_full { "--all" } else { "--engines" }]);
    Ok(step("cargo xtask test", &mut test)?)
}

/// Checks only that the benchmarks run, so the programs of the test build are sufficient.
pub(super) fn benchmarks(builds: &Builds) -> anyhow::Result<()> {
    let mut benchmarks = builds.cargo_test();
    for name in ["raft", "dlock", "quorum"] {
        benchmarks.env(format!("{}_PROGRAM", name.to_uppercase()), builds.programs().join(name));
    }
    Ok(step("benchmarks", benchmarks.args(["--bench", "*", "--", "--test"]))?)
}

pub(super) fn demos(_: &Builds) -> anyhow::Result<()> {
    Ok(step("cargo xtask demos", &mut cargo(&["xtask", "demos"]))?)
}
