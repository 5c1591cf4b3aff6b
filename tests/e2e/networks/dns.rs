//! Lookups with glibc and musl while the agent restarts.

use std::fs;
use std::net::UdpSocket;

use anyhow::Result;
use mezzo_tests_harness::Registry;
use nix::sys::signal::Signal;
use serde_json::json;

use super::{Fixture, SUBNET, cni, on_host, wait};

/// Adds musl and the program `lookup` to an image.
const ADD_MUSL: &str = r#"
mkdir -p lib && cp -L /lib/ld-musl-*.so.1 lib/
musl-gcc -x c -o bin/lookup - <<EOF
#include <netdb.h>
int main(int argc, char **argv) {
    struct addrinfo *result;
    return getaddrinfo(argv[1], 0, 0, &result) != 0;
}
EOF
"#;

/// The long timeout allows for a slow restart on a loaded machine. With one attempt, a lost query
/// still fails.
const GLIBC_LOOKUP: &str = "RES_OPTIONS='timeout:15 attempts:1' getent hosts";

/// Starts a task that looks a name up in a loop. Returns the path of the file with the results.
fn start_client(fixture: &Fixture, name: &str, flags: &[&str], lookup: &str) -> String {
    let script = format!(
        "while sleep 0.1; do
            {lookup} leader.mesos >/dev/null && echo resolved || echo failed
        done >$MESOS_SANDBOX/{name}.txt"
    );
    fixture.shell(&[&["-d", "--cpus=0.1", "--name", name], flags].concat(), &script);
    let work_dir = fixture.cluster.agent_work_dir();
    let find = format!("find {} -name {name}.txt -print -quit || true", work_dir.display());
    wait("the client's file", || Some(on_host(&find)).filter(|path| !path.is_empty()))
}

/// Waits for further lookups of each client, and checks that no lookup has ever failed.
fn expect_lookups(files: &[String]) {
    let count = |file: &String| {
        let results = fs::read_to_string(file).expect("the file should exist");
        assert!(!results.contains("failed"), "{file}: {results}");
        results.lines().count()
    };

    let counts_before = Vec::from_iter(files.iter().map(count));
    for (file, before) in files.iter().zip(counts_before) {
        wait("further lookups", || (count(file) >= before + 2).then_some(()));
    }
}

#[test]
fn agent_restart_fails_no_lookup_even_without_a_master() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let registry = Registry::start()?;
    cni::define(&directory, &json!({}), "portmap")?;
    let image = registry.push_busybox("musl", ADD_MUSL, &["--config.cmd=sh"])?;
    let configs = format!("--network-cni-config-dir={}", directory.path().display());
    let mut fixture = Fixture::start(&[SUBNET, &configs, "--network-cni-plugins-dir=/usr/lib/cni"]);

    let files = [
        start_client(&fixture, "host", &[], GLIBC_LOOKUP),
        start_client(&fixture, "bridge", &["--network=bridge"], GLIBC_LOOKUP),
        start_client(&fixture, "cni", &["--network=blue"], GLIBC_LOOKUP),
        start_client(&fixture, "musl", &["--network=bridge", "--image", &image], "lookup"),
    ];
    expect_lookups(&files);

    for has_master in [true, false] {
        if !has_master {
            fixture.cluster.kill_master()?;
        }
        fixture.cluster.end_agent(Signal::SIGTERM)?;
        wait("queries to wait in the sockets of the host and the bridge", || {
            (on_host("ss -Hlun | awk '$2 > 0'").lines().count() == 2).then_some(())
        });

        fixture.cluster.start_agent_alone()?;
        expect_lookups(&files);
    }
    Ok(())
}

#[test]
fn launcher_closes_the_sockets_if_the_agent_stays_away() -> Result<()> {
    let mut fixture = Fixture::start(&[SUBNET]);
    expect_lookups(&[start_client(&fixture, "host", &[], GLIBC_LOOKUP)]);

    fixture.cluster.kill_agent()?;
    assert!(UdpSocket::bind("127.0.53.1:53").is_err(), "the launcher should hold the socket");
    wait("the launcher to close the sockets", || UdpSocket::bind("127.0.53.1:53").ok());
    Ok(())
}
