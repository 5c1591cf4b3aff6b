//! The router's unit and Unix user.

use anyhow::Result;

use super::cluster::{boot_with, shell, wait_for};
use super::dist;
use super::reboot::CREATE_WEB;

const REQUEST: &str = "curl --fail --silent --show-error --max-time 20 -H Host:web.test 127.0.0.1";
/// A CGI program whose response stays open until the test creates the file `finish`.
const DOWNLOAD: &str = "#!/bin/sh
    printf 'Content-Type: text/plain\\r\\n\\r\\n'
    until test -e finish; do echo part; sleep 0.2; done
    echo complete";
/// The sandbox of the web app.
const SANDBOX: &str = "/proc/$(pgrep --oldest --exact busybox)/cwd";

#[test]
fn restart_and_upgrade_lose_no_request_and_no_download() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut machine = boot_with(&dist(1, directory.path()))?;
    shell(&machine, "mezzo cluster init --agent --ip 127.0.0.1 --no-router");
    shell(&machine, "mezzo cluster add-router");
    shell(&machine, CREATE_WEB);
    wait_for(&mut machine, REQUEST)?;

    machine.write("/root/download", DOWNLOAD)?;
    shell(&machine, &format!("install -D /root/download {SANDBOX}/cgi-bin/download"));
    shell(
        &machine,
        "systemd-run curl -N -o /run/download -H Host:web.test 127.0.0.1/cgi-bin/download",
    );
    wait_for(&mut machine, "grep part /run/download")?;
    shell(&machine, &format!("systemd-run --unit load sh -c 'while {REQUEST}; do :; done'"));

    for step in [
        "systemctl restart mezzo-router",
        "systemctl restart 'mezzo-*'",
        "dpkg --install /root/mezzo.deb",
    ] {
        shell(&machine, &format!("{step} && {REQUEST} && systemctl is-active load"));
    }

    shell(&machine, &format!("touch {SANDBOX}/cgi-bin/finish"));
    wait_for(&mut machine, "grep complete /run/download")
}

#[test]
fn router_has_its_own_user_with_and_without_its_unit() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut machine = boot_with(&dist(1, directory.path()))?;
    shell(&machine, "mezzo cluster init --agent --ip 127.0.0.1");
    shell(&machine, CREATE_WEB);
    shell(&machine, "pgrep --uid mezzo-router");
    let keys = "runuser -u mezzo-router -- find /etc/mezzo/*/*key.pem -readable || true";
    assert_eq!(shell(&machine, keys), "/etc/mezzo/router/key.pem");
    shell(&machine, "mezzo run --user mezzo-router -- true 2>&1 | grep 'runs the router'");

    shell(&machine, "systemctl stop 'mezzo-*'");
    wait_for(&mut machine, "! pgrep --uid mezzo-router")?;
    // In the foreground, the master runs as root and refuses the directory of another user.
    shell(&machine, "chown -hR 0 /var/lib/mezzo/master");
    shell(&machine, "systemd-run --setenv HOME=/root mezzo cluster init --foreground");
    wait_for(&mut machine, &format!("{REQUEST} && pgrep --uid mezzo-router"))
}
