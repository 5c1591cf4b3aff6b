//! The tar archive and its installer.

use std::process::Command;

use anyhow::Result;

use super::cluster::{boot_with, shell};
use super::machine::{Machine, text};
use super::{AGENT, MASTER, dist, find_process, is_active, property, run_dist, wait_for_state};

const INSTALLER: &str = "/root/archive/install.sh";

#[track_caller]
fn assert_refused(machine: &Machine, reason: &str) {
    let output = machine.run(&[INSTALLER]).expect("nsenter should run");
    let error = text(&output.stderr);
    assert!(!output.status.success() && error.contains(reason), "{error}");
}

#[test]
fn task_survives_upgrade_and_removal_by_the_installer() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let output = directory.path();
    let archive = run_dist(&["tar"], output, ".tar.gz");
    let first_build = std::fs::read(&archive)?;
    run_dist(&["tar"], output, ".tar.gz");
    assert!(std::fs::read(&archive)? == first_build, "two builds should give identical archives");
    let package = dist(1, output);

    let check =
        Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(output).output()?;
    assert!(check.status.success(), "{check:?}");
    for suffix in [".deb", ".tar.gz", "-licenses.txt"] {
        assert!(text(&check.stdout).contains(suffix), "{check:?}");
    }

    let mut machine = boot_with(&package)?;
    machine.put(&archive, "/root/mezzo.tar.gz")?;
    shell(&machine, "cd /root && tar -xf mezzo.tar.gz && mv mezzo-*-linux-* archive");
    assert_refused(&machine, "belongs to the Debian package");
    shell(&machine, "dpkg --purge mezzo && userdel mezzo");

    // Root's umask must not lock the user `mezzo` out.
    shell(&machine, &format!("umask 077 && {INSTALLER}"));
    assert!(!is_active(&machine, MASTER));
    for component in ["^Source package glibc 2", "^## react ", "SIL OPEN FONT LICENSE"] {
        machine.run_ok(&["grep", component, "/usr/share/doc/mezzo/third-party-licenses.txt"]);
    }

    let settings = "MEZZO_RESOURCES=cpus:2;mem:512;disk:512";
    machine.write("/etc/default/mezzo-agent", settings)?;
    shell(&machine, "mezzo cluster init --agent --ip 127.0.0.1");
    shell(&machine, "mezzo run --detach --name sleeper -- sleep 1000001");
    wait_for_state(&mut machine, "sleeper", "RUNNING");
    let task = find_process(&machine, "sleep 1000001");

    // An upgrade replaces the programs, and restarts the daemons.
    shell(&machine, "printf later >>/root/archive/usr/bin/mezzo");
    machine.run_ok(&[INSTALLER]);
    let agent = property(&machine, AGENT, "MainPID");
    assert_eq!(shell(&machine, &format!("tail --bytes=5 /proc/{agent}/exe")), "later");
    wait_for_state(&mut machine, "sleeper", "RUNNING");

    // A program that cannot run must not replace a working installation.
    shell(&machine, "cp /bin/false /root/archive/usr/bin/mezzo");
    assert_refused(&machine, "cannot run on this machine");
    shell(&machine, "mezzo ps");

    machine.run_ok(&[INSTALLER, "--remove"]);
    assert!(!is_active(&machine, AGENT) && !is_active(&machine, MASTER));
    assert_eq!(shell(&machine, "find /usr/bin /usr/lib/systemd -name 'mezzo*'"), "");
    assert_eq!(shell(&machine, "cat /etc/default/mezzo-agent"), settings);
    assert_eq!(find_process(&machine, "sleep 1000001"), task);
    Ok(())
}
