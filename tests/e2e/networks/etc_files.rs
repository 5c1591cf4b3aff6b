//! The files in `/etc` of tasks without an image, while the host replaces its own.

use nix::sched::{CloneFlags, unshare};

use super::{Fixture, on_host, wait};

/// Prints a task's files, and the options of each of their mounts.
const DESCRIBE: &str = "cat /etc/resolv.conf /etc/hosts /etc/hostname; \
                        cut -d' ' -f5,6 /proc/self/mountinfo | grep ^/etc/ | sort";

/// Gives this thread and its children a copy of `/etc`.
fn make_etc_private() {
    unshare(CloneFlags::CLONE_NEWNS).expect("this test needs root");
    on_host(
        "mount --make-rslave /; copy=$(mktemp -d); mount -t tmpfs etc $copy; cp -a /etc/. $copy
         mount --move $copy /etc; rmdir $copy
         cd /etc; rm -f resolv.conf; echo nameserver 192.0.2.1 >resolv.conf; touch hosts hostname",
    );
}

fn replace_host_files(script: &str) {
    on_host(&format!(
        "cd /etc; for file in resolv.conf hosts hostname; do cp $file copy; mv copy $file.new; {script}; done"
    ));
}

#[test]
fn tasks_keep_their_files_and_the_agent_follows_the_hosts_resolver() -> anyhow::Result<()> {
    make_etc_private();
    let mut fixture = Fixture::start(&[]);
    let networks = ["host", "bridge"];
    for network in networks {
        fixture.shell(&["-d", "--name", network, "--network", network], "sleep 1000");
    }

    let describe = |fixture: &Fixture| {
        networks.map(|task| fixture.mezzo(&["exec", task, "--", "sh", "-c", DESCRIBE]))
    };
    let original = describe(&fixture);

    for script in ["mv $file.new $file", "rm $file; cp $file.new $file", "ln -sf $file.new $file"] {
        replace_host_files(script);
        wait(script, || (describe(&fixture) == original).then_some(()));
    }

    fixture.cluster.kill_agent()?;
    replace_host_files("mv $file.new $file");
    fixture.cluster.start_agent()?;
    wait("the repair at the start", || (describe(&fixture) == original).then_some(()));
    assert_eq!(on_host("cat /etc/resolv.conf"), "nameserver 192.0.2.1");

    let resolver = "/usr/sbin/dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --bind-interfaces \
                    --listen-address=127.0.0.9 --local=/test/ --host-record=outside.test,192.0.2.9";
    fixture.shell(&["-d"], resolver);
    on_host("echo nameserver 127.0.0.9 >/etc/new; mv /etc/new /etc/resolv.conf");
    let lookup = ["exec", "host", "--", "getent", "hosts", "leader.mesos", "outside.test"];
    wait("both names", || fixture.cluster.mezzo(&lookup).ok().filter(|it| it.status.success()));
    assert_eq!(describe(&fixture), original);
    Ok(())
}
