//! A task tries to receive the traffic for the offered ports of other tasks.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Options, retry};

use crate::images::succeeded;

const RESERVED_PORTS: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// Prints the result of `bind` for each port in its arguments.
const BIND: &str = "
import errno, socket, sys
def bind(port):
    try: socket.socket().bind(('', int(port))); return 'ok'
    except OSError as error: return errno.errorcode[error.errno]
print(*map(bind, sys.argv[1:]))
";

/// Lets `command`, which is `run` or `exec` with its flags, bind `ports`.
fn bind(cluster: &Cluster, command: &[&str], ports: &[&str]) -> Result<String> {
    let arguments = [command, &["--", "python3", "-c", BIND], ports].concat();
    Ok(succeeded(&cluster.mezzo(&arguments)?))
}

fn restart_agent(cluster: &mut Cluster, flags: &[&str]) -> Result<()> {
    cluster.kill_agent()?;
    cluster.set_agent_flags(flags);
    cluster.start_agent()
}

/// Waits until `mezzo status` warns of unprotected ports with this remedy, or no longer warns.
fn wait_for_warning(cluster: &mut Cluster, remedy: Option<&str>) -> Result<()> {
    cluster.wait(&format!("the remedy {remedy:?}"), |cluster| {
        let report = String::from_utf8(cluster.mezzo(&["status"]).ok()?.stdout).ok()?;
        let warns = report.contains("the offered ports are not protected on");
        let is_expected = match remedy {
            Some(remedy) => warns && report.contains(remedy),
            None => !warns && report.contains("1 active"),
        };
        is_expected.then_some(())
    })
}

#[test]
fn offered_port_belongs_to_its_task_once_the_agent_has_default_flags() -> Result<()> {
    let agent_flags = vec!["--ports-policy=observe".to_owned()];
    let mut cluster = Cluster::start(Options { agent_flags, ..Options::default() })?;
    let connect = |port: u16| {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        TcpStream::connect_timeout(&address, Duration::from_millis(300))
    };

    let servers = "busybox httpd -p 31000; exec busybox httpd -f -p 31500";
    succeeded(&cluster.mezzo(&["run", "-d", "--name=thief", "--", "sh", "-c", servers])?);
    retry("the thief", || Ok(connect(31500)?))?;
    restart_agent(&mut cluster, &[])?;

    let ports = ["31001", "8080", "0"];
    assert_eq!(bind(&cluster, &["run"], &ports)?, "EPERM ok ok");
    assert_eq!(bind(&cluster, &["exec", "thief"], &ports)?, "EPERM ok ok");
    retry("the old socket on a free port", || Ok(connect(31000)?))?;

    // The victim gets the ports 31000 and 31001.
    succeeded(&cluster.mezzo(&[
        "run",
        "-d",
        "--name=victim",
        "--ports=2",
        "--",
        "sleep",
        "1000",
    ])?);
    assert_eq!(bind(&cluster, &["exec", "victim"], &ports)?, "ok ok ok");
    cluster.kill_agent()?;
    assert!(connect(31000).is_err());
    retry("the old socket on a free port", || Ok(connect(31500)?))?;
    Ok(())
}

#[test]
fn status_names_each_gap_in_the_protection() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    for (flag, remedy) in [
        ("--ports-policy=observe", "--ports-policy to protect"),
        ("--isolation=cpu,memory,pids", "add 'ports'"),
        ("--ebpf=off", "the eBPF feature 'ports' is off"),
    ] {
        restart_agent(&mut cluster, &[flag])?;
        wait_for_warning(&mut cluster, Some(remedy))?;
        assert_eq!(bind(&cluster, &["run", "--ports=1"], &["31000"])?, "ok", "{flag}");
    }

    restart_agent(&mut cluster, &[])?;
    wait_for_warning(&mut cluster, None)
}

#[test]
fn agent_reserves_offered_ephemeral_ports_unless_too_few_would_remain() -> Result<()> {
    let start = |last_port: u16| {
        let resources = format!("cpus:4;mem:4096;disk:4096;ports:[31000-{last_port}]");
        Cluster::start(Options { resources, ..Options::default() })
    };
    fs::write(RESERVED_PORTS, "8080")?;

    let mut cluster = start(60000)?;
    wait_for_warning(&mut cluster, Some("remove the ports [32768-60000]"))?;
    assert_eq!(bind(&cluster, &["run"], &["31000", "0"])?, "EPERM ok");
    assert_eq!(fs::read_to_string(RESERVED_PORTS)?, "8080\n");
    drop(cluster);

    let cluster = start(33000)?;
    assert_eq!(bind(&cluster, &["run"], &["33000", "0"])?, "EPERM ok");
    assert_eq!(fs::read_to_string(RESERVED_PORTS)?, "8080,32768-33000\n");
    Ok(())
}
