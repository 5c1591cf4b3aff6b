//! A baseline for launches: `crun run`, with the same namespaces and limits as a Mezzo task.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::TempDir;

use super::PROGRAM;

/// Shell script that reads one count per line from stdin, runs the OCI bundle `$1` that many times,
/// and prints the number of successes. crun rejects a mix of cgroup v1 and v2, so the script
/// unmounts cgroup v2 in its own mount namespace.
const SCRIPT: &str = r#"
if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi
while read count; do
    worked=0
    for n in $(seq "$count"); do
        crun run --bundle "$1" "mezzo-bench-$$-$n" && worked=$((worked + 1))
    done
    echo "$worked"
done
"#;

/// A shell process that runs containers with `crun` on request. It is a baseline for the launch
/// benchmarks.
pub struct Crun {
    child: Child,
    commands: Option<ChildStdin>,
    replies: BufReader<ChildStdout>,
    _bundle: TempDir,
}

impl Crun {
    /// # Errors
    /// When the bundle cannot be written or the shell cannot be started.
    pub fn start() -> Result<Crun> {
        let bundle = tempfile::Builder::new().prefix("mezzo-crun-").tempdir();
        let bundle = bundle.context("cannot create a directory for crun")?;

        let root = bundle.path().join("rootfs");
        for directory in ["usr", "proc", "dev", "tmp"] {
            fs::create_dir_all(root.join(directory)).context("cannot create crun's root")?;
        }
        for name in ["bin", "lib", "lib64"] {
            symlink(format!("usr/{name}"), root.join(name)).context("cannot create crun's root")?;
        }
        fs::write(bundle.path().join("config.json"), config().to_string())
            .context("cannot write crun's configuration")?;

        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", SCRIPT, "sh"]).arg(bundle.path());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().context("cannot start a shell for crun")?;
        let replies = child.stdout.take().context("the shell that runs crun has no stdout pipe")?;
        let commands = child.stdin.take();
        Ok(Crun { child, commands, replies: BufReader::new(replies), _bundle: bundle })
    }

    /// Runs `count` containers sequentially and returns the total time.
    ///
    /// # Errors
    /// A container failed.
    pub fn run(&mut self, count: usize) -> Result<Duration> {
        let commands = self.commands.as_mut().context("the shell that runs crun has ended")?;
        let begin = Instant::now();
        writeln!(commands, "{count}").context("cannot write to the shell that runs crun")?;
        let mut line = String::new();
        self.replies.read_line(&mut line).context("cannot read from the shell that runs crun")?;
        let time = begin.elapsed();
        ensure!(
            line.trim() == count.to_string(),
            "expected {count} successful runs of crun, but the shell printed {line:?}"
        );
        Ok(time)
    }
}

impl Drop for Crun {
    fn drop(&mut self) {
        self.commands = None;
        let _ = self.child.wait();
    }
}

fn config() -> serde_json::Value {
    let namespaces = ["pid", "mount", "uts", "ipc", "cgroup"].map(|kind| json!({ "type": kind }));
    json!({
        "ociVersion": "1.0.2",
        "process": {
            "terminal": false,
            "user": { "uid": 0, "gid": 0 },
            "args": [PROGRAM],
            "env": ["PATH=/usr/bin:/bin"],
            "cwd": "/",
        },
        "root": { "path": "rootfs" },
        "hostname": "baseline",
        "mounts": [
            { "destination": "/proc", "type": "proc", "source": "proc" },
            { "destination": "/usr", "type": "bind", "source": "/usr", "options": ["bind", "ro"] },
        ],
        "linux": {
            "resources": {
                "memory": { "limit": 67_108_864 },
                "cpu": { "shares": 512 },
                "pids": { "limit": 64 },
            },
            "namespaces": namespaces,
        },
    })
}
