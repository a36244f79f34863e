//! Kernel-enforced memory limits. As in a container, the limits include a process's page cache.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::servers::process::ServerProcess;

/// The names of the limit file in cgroups v2 and v1.
const LIMIT_FILES: [&str; 2] = ["memory.max", "memory.limit_in_bytes"];

/// A cgroup for one process. Drop the process first: the kernel removes only an empty cgroup.
pub(crate) struct Cgroup(PathBuf);

impl Cgroup {
    /// Creates the cgroup `name` under `parent`, with a memory limit of `bytes_max`.
    pub(crate) fn new(parent: &Path, name: &str, bytes_max: u64) -> anyhow::Result<Self> {
        let path = parent.join(format!("{name}-{}", std::process::id()));
        fs::create_dir(&path).with_context(|| format!("cannot make {}", path.display()))?;
        let cgroup = Self(path);
        let limit = LIMIT_FILES.iter().map(|file| cgroup.0.join(file)).find(|file| file.exists());
        let limit = limit.with_context(|| {
            format!("{}: expected a cgroup whose children have memory limits", parent.display())
        })?;
        fs::write(&limit, bytes_max.to_string())
            .with_context(|| format!("cannot write {}", limit.display()))?;
        Ok(cgroup)
    }

    /// Starts `program` in this cgroup. A shell joins the cgroup first, because memory that a process allocates before
    /// joining is not counted.
    pub(crate) fn start(
        &self,
        program: &Path,
        args: &[OsString],
        log: &Path,
    ) -> anyhow::Result<ServerProcess> {
        let script = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
        let shell = ["-c".into(), script.into(), self.0.clone().into(), program.into()];
        ServerProcess::start(Path::new("/bin/sh"), &[&shell, args].concat(), log)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
