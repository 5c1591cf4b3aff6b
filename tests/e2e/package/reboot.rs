//! A reboot moves and stops apps. A restart of the daemons does not disturb them.

use anyhow::Result;

use super::cluster::{boot_with, shell, wait_for};
use super::machine::Machine;
use super::{SHUTDOWN, dist};

/// Creates an app with one instance, so that requests fail unless its replacement starts first.
pub(super) const CREATE_WEB: &str = "mezzo app create web --cpus 0.1 --ports 1 --route web.test --health-http / --wait -- \
    sh -c 'echo hello >index.html; exec busybox httpd -f -p $PORT0'";

/// A database that needs time to stop, and keeps a journal in its volume. The look-up succeeds only
/// while the agent runs, so the SIGTERM that systemd finally sends to all processes does not count
/// as a clean stop.
const DATABASE: &str = "
    trap 'sleep 2; getent hosts leader.mesos && echo stopped >>data/journal; exit' TERM
    echo started >>data/journal
    sleep 1000 & wait";

fn wait_for_journal(machine: &mut Machine, expected: &str) -> Result<()> {
    wait_for(machine, &format!("mezzo exec db -- cat data/journal | xargs | grep -x '{expected}'"))
}

fn create_database(machine: &mut Machine) -> Result<()> {
    let create =
        "mezzo app create db --cpus 0.1 --persistent-volume data:32M --grace 1m --wait -- sh -c";
    machine.run_ok(&Vec::from_iter(create.split(' ').chain([DATABASE])));
    wait_for_journal(machine, "started")
}

#[test]
fn reboot_fails_no_request_and_stops_database_cleanly() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let package = dist(1, directory.path());
    let mut first = boot_with(&package)?;
    let mut second = boot_with(&package)?;
    first.connect(&second)?;
    shell(&first, "mezzo cluster init --agent");
    shell(&second, &shell(&first, "mezzo cluster token create agent"));
    wait_for(&mut first, "mezzo deactivate 10.79.0.1")?;
    shell(&first, CREATE_WEB);
    create_database(&mut first)?;
    shell(&first, "mezzo reactivate 10.79.0.1");

    let request = "curl --fail --silent --show-error -o /run/page -H Host:web.test 10.79.0.1";
    wait_for(&mut first, request)?;
    shell(&first, &format!("systemd-run --unit load sh -c 'while {request}; do sleep 0.05; done'"));
    second.reboot()?;
    wait_for_journal(&mut first, "started stopped started")?;
    shell(&first, "systemctl is-active load && pgrep --exact busybox");
    Ok(())
}

#[test]
fn reboot_of_only_machine_stops_apps_before_daemons() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut machine = boot_with(&dist(1, directory.path()))?;
    // The journal of the test machine does not survive a reboot.
    let log = "[Service]\nStandardOutput=append:/root/log\n";
    machine.write(&format!("/etc/systemd/system/{SHUTDOWN}.d/log.conf"), log)?;
    shell(&machine, "systemctl daemon-reload && mezzo cluster init --agent --ip 127.0.0.1");
    shell(&machine, CREATE_WEB);
    create_database(&mut machine)?;

    machine.reboot()?;
    wait_for_journal(&mut machine, "started stopped started")?;
    wait_for(&mut machine, "pgrep --exact busybox")?;
    // The scheduler has stopped both apps and confirmed their ends, so no timeout of the agent has
    // expired.
    let log = shell(&machine, "cat /root/log");
    assert!(log.contains("the machine can shut down\n") && !log.contains("stopping"), "{log}");
    Ok(())
}

#[test]
fn restart_and_upgrade_move_no_task_and_fail_no_lookup() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut machine = boot_with(&dist(1, directory.path()))?;
    shell(&machine, "mezzo cluster init --agent --ip 127.0.0.1");
    shell(&machine, CREATE_WEB);
    wait_for(&mut machine, "mezzo run --cpus 0.1 -- getent hosts web.marathon.mesos")?;

    machine.write("/root/lookup.c", include_str!("lookup.c"))?;
    for (library, compiler) in [("glibc", "cc"), ("musl", "musl-gcc")] {
        shell(&machine, &format!("{compiler} -o /usr/bin/lookup-{library} /root/lookup.c"));
        for network in ["host", "bridge"] {
            let app = format!("{library}-{network} --cpus 0.1 --network {network}");
            shell(&machine, &format!("mezzo app create {app} --wait -- lookup-{library}"));
        }
    }
    let clients = shell(&machine, "pgrep ^lookup-");
    assert_eq!(clients.lines().count(), 4);

    for step in [
        "systemctl restart mezzo-agent",
        "systemctl restart 'mezzo-*'",
        "dpkg --install /root/mezzo.deb",
    ] {
        shell(&machine, step);
        wait_for(&mut machine, "systemctl is-active mezzo-shutdown")?;
        wait_for(&mut machine, "mezzo app ls && mezzo run --cpus 0.1 -- true")?;

        // A client that has failed or moved no longer has this PID.
        for pid in clients.lines() {
            shell(&machine, &format!("rm /proc/{pid}/cwd/resolved"));
            wait_for(&mut machine, &format!("test -e /proc/{pid}/cwd/resolved"))?;
        }
    }

    shell(&machine, "! journalctl -u mezzo-agent | grep 'preparing for a shutdown'");
    Ok(())
}
