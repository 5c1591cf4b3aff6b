//! The timer that backs up the masters' state, and the sandbox of its service.

use std::net::Ipv4Addr;

use anyhow::Result;
use mezzo_tests_harness::{BackupTools, S3Server};

use super::cluster::{boot_with, shell, wait_for};
use super::machine::Machine;
use super::{dist, is_active, property};

const TIMER: &str = "mezzo-backup.timer";
const SERVICE: &str = "mezzo-backup.service";
const RESTIC: &str = "/var/lib/restic.conda";
/// Lets the timer elapse right after its start, and not only at the next hour.
const HASTE: &str = "[Timer]\nOnActiveSec=1\nAccuracySec=1\nRandomizedDelaySec=0\n";

#[test]
fn timer_backs_up_the_masters_until_the_storage_is_removed() -> Result<()> {
    let tools = BackupTools::install()?;
    let directory = tempfile::tempdir()?;
    let mut master = boot_with(&dist(1, directory.path()))?;
    let storage = Machine::boot()?;
    master.connect(&storage)?;
    master.put(&tools.restic_package(), RESTIC)?;
    let s3 = storage.host()?.run(|| S3Server::start(&tools, Ipv4Addr::new(10, 79, 0, 2)))?;

    shell(&master, "mezzo cluster init");
    let set = s3.storage_command("masters").replace("backup storage", "backup masters storage");
    shell(&master, &format!("{set} --restic {RESTIC}"));
    assert_ne!(property(&master, TIMER, "NextElapseUSecRealtime"), "");

    master.reboot()?;
    assert!(is_active(&master, TIMER));
    wait_for(&mut master, "mezzo app ls")?;

    // The service must also be able to unpack restic.
    shell(&master, "rm -r /var/cache/mezzo-backup");
    master.write(&format!("/run/systemd/system/{TIMER}.d/haste.conf"), HASTE)?;
    shell(&master, &format!("systemctl daemon-reload && systemctl restart {TIMER}"));
    master.wait("the end of the backup", |master| {
        (property(master, SERVICE, "ExecMainExitTimestampMonotonic") != "0").then_some(())
    })?;

    let log = master.run_ok(&["journalctl", "--unit", SERVICE, "--output=cat"]);
    assert_eq!(property(&master, SERVICE, "Result"), "success", "{log}");
    assert!(log.contains("stored the snapshot") && !log.contains("warning"), "{log}");
    let snapshots = shell(&master, "mezzo backup masters ls");
    assert_eq!(snapshots.lines().skip(1).count(), 2, "{snapshots}");

    shell(&master, "mezzo backup masters storage rm");
    assert!(!is_active(&master, TIMER));
    assert_eq!(property(&master, TIMER, "UnitFileState"), "disabled");
    Ok(())
}
