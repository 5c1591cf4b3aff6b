//! `mezzo cluster init`, `join` and `reset` with the packaged systemd units.

use std::path::Path;

use anyhow::Result;

use super::machine::{Machine, text};
use super::{AGENT, MARATHON, MASTER, ROUTER, SERVICES, dist, is_active, property};

pub(super) fn boot_with(package: &Path) -> Result<Machine> {
    let machine = Machine::boot()?;
    machine.put(package, "/root/mezzo.deb")?;
    machine.run_ok(&["dpkg", "--install", "/root/mezzo.deb"]);
    Ok(machine)
}

#[track_caller]
pub(super) fn shell(machine: &Machine, line: &str) -> String {
    machine.run_ok(&["sh", "-c", line])
}

pub(super) fn wait_for(machine: &mut Machine, line: &str) -> Result<()> {
    machine
        .wait(line, |machine| machine.run(&["sh", "-c", line]).ok()?.status.success().then_some(()))
}

#[test]
fn init_and_join_start_the_units() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let package = dist(1, directory.path());
    let mut first = boot_with(&package)?;
    let mut second = boot_with(&package)?;
    first.connect(&second)?;

    first.run_ok(&["systemctl", "start", MARATHON]);
    let refusal = text(&first.run(&["mezzo", "cluster", "init"])?.stderr);
    assert!(refusal.contains("already runs with other settings"), "{refusal}");
    first.run_ok(&["systemctl", "stop", MARATHON]);

    // Root's umask must not lock the user `mezzo` out.
    shell(&first, "umask 077 && mezzo cluster init --certificate-lifetime 1m");
    assert!(!is_active(&first, AGENT));
    let join = shell(&first, "mezzo cluster token create master");
    second.write("/etc/default/mezzo-agent", "MEZZO_RESOURCES=cpus:7;mem:512;disk:512\n")?;
    shell(&second, &format!("{join} --agent"));
    wait_for(&mut first, "mezzo masters | grep following")?;
    wait_for(&mut second, r#"mezzo agents --output json | grep '"cpus":7'"#)?;
    assert_eq!(shell(&first, "mezzo run -- id -un"), "nobody");
    shell(&first, "mezzo app create nap --wait -- sleep 1000 && mezzo service ls");
    shell(&first, "mezzo run -- test ! -r /etc/mezzo/master/ca-key.pem");

    // Each daemon renews its certificate from inside its sandbox.
    shell(&second, "touch /root/marker");
    for daemon in ["master", "marathon", "services", "agent", "router"] {
        wait_for(&mut second, &format!("test /etc/mezzo/{daemon}/cert.pem -nt /root/marker"))?;
    }
    shell(&second, "systemctl reload 'mezzo-*'");
    for unit in [MASTER, MARATHON, SERVICES, AGENT] {
        wait_for(&mut second, &format!("journalctl -u {unit} | grep 'reloaded the ACLs'"))?;
        assert_eq!(property(&second, unit, "UnitFileState"), "enabled");
        assert_eq!(property(&second, unit, "NRestarts"), "0");
    }

    let task = shell(&second, "pgrep --full --exact 'sleep 1000'");
    shell(&second, &join);
    wait_for(&mut first, "mezzo run -- true")?;
    assert_eq!(shell(&second, "pgrep --full --exact 'sleep 1000'"), task);
    Ok(())
}

#[test]
fn master_returns_to_its_old_address_after_a_refused_move() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let package = dist(1, directory.path());
    let mut master = boot_with(&package)?;
    let neighbor = Machine::boot()?;
    master.connect(&neighbor)?;
    shell(&master, "mezzo cluster init && ip address add 10.79.0.3/24 dev wire");

    let readdress = "mezzo cluster readdress --ip 10.79.0.3";
    shell(&master, &format!("! {readdress} --hostname new.test"));
    let pid = property(&master, MASTER, "MainPID");
    shell(&master, &format!("grep -z MEZZO_MASTER_IP=10.79.0.1 /proc/{pid}/environ"));
    wait_for(&mut master, "mezzo masters | grep 10.79.0.1")?;

    shell(&master, readdress);
    wait_for(&mut master, "mezzo masters | grep 10.79.0.3")
}

#[test]
fn reset_disables_the_units_and_keeps_volumes() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let package = dist(1, directory.path());
    let mut first = boot_with(&package)?;
    let second = boot_with(&package)?;
    first.connect(&second)?;
    first
        .write("/etc/default/mezzo-agent", "MEZZO_AGENT_OPTIONS=\"--work-dir /var/lib/tasks\"\n")?;

    shell(&first, "mezzo cluster init && mezzo cluster init --agent");
    shell(&second, &shell(&first, "mezzo cluster token create master"));
    wait_for(&mut first, "mezzo masters | grep following")?;
    shell(&first, "mezzo run -v notes:data -- sh -c 'echo kept >data/file'");
    shell(&first, "mezzo app create nap --wait -- sleep 1000");

    let report = shell(&first, "mezzo cluster reset --yes");
    assert!(report.contains("/var/lib/tasks/volumes/named/"), "{report}");
    for unit in [MASTER, MARATHON, SERVICES, AGENT, ROUTER] {
        assert!(!is_active(&first, unit));
        assert_eq!(property(&first, unit, "UnitFileState"), "disabled");
    }
    wait_for(&mut first, "! pgrep '^(mezzo|sleep)'")?;

    shell(&first, &shell(&second, "mezzo cluster token create agent"));
    assert_eq!(shell(&second, "mezzo run -v notes:data -- cat data/file"), "kept");

    shell(&second, "mezzo cluster reset --yes --force && mezzo cluster init");
    // The agent's cluster no longer exists.
    shell(&first, "! mezzo cluster reset --yes && mezzo cluster reset --yes --force");
    Ok(())
}
