//! Services without a memory limit. A limit on the agent's root cgroup stands in for a full
//! machine. Docker reserves nothing, so it has no counterpart.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::retry;

use crate::compose::checkout::Checkout;

/// Each `dd` keeps its buffer, because it blocks on a full pipe.
const FILE: &str = "
services:
  steady:
    image: $IMAGE
    command: sh -c 'dd if=/dev/zero bs=100M count=1 | sleep 1000'
    restart: always
  hog:
    image: $IMAGE
    command:
      - sh
      - -c
      - |
        hold() { for i in $$(seq 40); do dd if=/dev/zero bs=10M count=1 | sleep 1000 & done; }
        until [ -e /start ]; do sleep 0.1; done; hold
        until [ -e /grow ]; do sleep 0.1; done; hold
        wait
    restart: always
";

/// The kernel alone would kill `steady`, because each process of `hog` is smaller.
#[test]
fn service_above_its_reservation_is_named_and_killed_first() -> Result<()> {
    Checkout::with(FILE, |shop| {
        let output = |arguments: &[&str]| -> Result<String> {
            Ok(String::from_utf8(shop.laptop.mezzo(arguments)?.stdout)?)
        };
        shop.apply(&[])?;
        shop.exec("steady", "touch /first")?;
        shop.exec("hog", "touch /start")?;

        let agent = &shop.agents[0];
        let root = MemoryCgroup::find(agent.cgroup())?;
        let used = retry("the services to allocate their memory", || {
            let used = root.anonymous_bytes()?;
            ensure!(used >= 500 << 20, "{used} bytes");
            Ok(used)
        })?;
        root.limit(used + (50 << 20))?;

        retry("the warning", || {
            let status = output(&["status"])?;
            ensure!(status.contains("memory is short") && status.contains(": hog"), "{status}");
            ensure!(!status.contains("steady"), "{status}");
            Ok(())
        })?;

        // The OOM killer must be able to choose the agent too.
        let pid = agent.pid("agent").context("the agent is not running")?;
        fs::write(root.0.join("launcher/cgroup.procs"), pid.to_string())?;
        // The command may end with its container.
        _ = shop.exec("hog", "touch /grow");

        retry("the end of the hog and of the shortage", || {
            let app = output(&["app", "show", "/shop/hog"])?;
            ensure!(app.contains("raise `mem_reservation`"), "{app}");
            ensure!(!output(&["status"])?.contains("memory is short"));
            Ok(())
        })?;
        shop.exec("steady", "test -e /first; pidof dd")?;
        assert_eq!(agent.pid("agent"), Some(pid));
        Ok(())
    })
}

/// The agent's root in the hierarchy of the memory controller, on cgroup v1 or v2.
struct MemoryCgroup(PathBuf);

impl MemoryCgroup {
    fn find(name: &str) -> Result<Self> {
        let tops = ["/sys/fs/cgroup/memory", "/sys/fs/cgroup"].into_iter();
        let mut roots = tops.map(|top| Path::new(top).join(name));
        roots.find(|root| root.is_dir()).map(Self).context("the agent has no memory cgroup")
    }

    fn anonymous_bytes(&self) -> Result<u64> {
        let stat = fs::read_to_string(self.0.join("memory.stat"))?;
        let mut entries = stat.lines().filter_map(|line| line.split_once(' '));
        let entry = entries.find(|(key, _)| matches!(*key, "total_rss" | "anon"));
        Ok(entry.context("no anonymous memory")?.1.parse()?)
    }

    /// Sets a limit that swap cannot relieve.
    fn limit(&self, bytes: u64) -> Result<()> {
        for (name, value) in [
            ("memory.limit_in_bytes", bytes),
            ("memory.memsw.limit_in_bytes", bytes),
            ("memory.max", bytes),
            ("memory.swap.max", 0),
        ] {
            let file = self.0.join(name);
            if file.exists() {
                fs::write(file, value.to_string())?;
            }
        }
        Ok(())
    }
}
