//! I/O limits, with the machine's version of cgroups.

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, Options};

#[test]
fn each_limit_slows_down_direct_io() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    // Each transfer needs two seconds at its limit.
    for (limit, transfer) in [
        ("--disk-write-bps=1M", "if=/dev/zero of=file oflag=direct bs=256K count=8"),
        ("--disk-read-bps=1M", "if=file of=/dev/null iflag=direct bs=256K count=8"),
        ("--disk-write-iops=10", "if=/dev/zero of=file oflag=direct bs=4K count=20"),
        ("--disk-read-iops=10", "if=file of=/dev/null iflag=direct bs=4K count=20"),
    ] {
        let prepare =
            if limit.contains("read") { "head -c 2M /dev/zero >file; sync file;" } else { "" };
        let script = format!("{prepare} LC_ALL=C dd {transfer} 2>&1");
        let output = cluster.mezzo(&["run", limit, "--", "sh", "-c", &script])?;

        let report = String::from_utf8_lossy(&output.stdout);
        let seconds =
            report.split(", ").find_map(|part| part.strip_suffix(" s")?.parse::<f64>().ok());
        assert!(seconds.with_context(|| format!("{output:?}"))? > 1.4, "{limit}: {report}");
    }

    // A restarted agent must find the cgroup that only such tasks have on v1.
    let run = ["run", "--detach", "--name=slow", "--disk-read-iops=10", "--", "sleep", "600"];
    assert!(cluster.mezzo(&run)?.status.success());
    cluster.kill_agent()?;
    cluster.start_agent()?;
    assert!(cluster.mezzo(&["kill", "slow"])?.status.success());
    cluster.wait("the cgroups to be removed", |cluster| {
        cluster.container_cgroups().is_empty().then_some(())
    })
}
