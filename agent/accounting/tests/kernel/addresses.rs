//! Tests of stable addresses, and of the protection of the tunnel's port.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};

use mezzo_agent_accounting::{Accounting, AddressError, Feature, Grant, Object, ReuseOutcome};

use crate::fixture::{Fixture, Task, python, time_scale};

const STABLE: Ipv4Addr = Ipv4Addr::new(127, 9, 9, 9);
const ALL_PORTS: SocketAddrV4 = SocketAddrV4::new(STABLE, 0);

/// Listens on port 80 of all addresses. `reach` connects, and returns the address at which the
/// connection arrived.
const PRELUDE: &str = "
from errno import errorcode
from socket import *
server = create_server(('', 80))
def reach(host, port=80):
    with socket(AF_INET6 if ':' in host else AF_INET) as client:
        if error := client.connect_ex((host, port)): return errorcode[error]
        assert client.getpeername()[:2] == (host, port), client.getpeername()
        with server.accept()[0] as accepted: return accepted.getsockname()[0]
";

/// Runs a Python program after [`PRELUDE`], in a new network namespace.
fn run(task: &Task, program: &str) -> String {
    let script = "ip link set lo up && exec \"$0\" -c \"$1\"";
    task.run(&["unshare", "--net", "sh", "-c", script, python(), &format!("{PRELUDE}{program}")])
}

/// Returns the sorted addresses at which `count` connections to the stable address arrived.
fn reached(task: &Task, count: u32) -> String {
    run(task, &format!("print(*sorted({{reach('{STABLE}') for _ in range({count})}}))"))
}

/// Returns backends at 127.1.0.`hosts`.
fn backends(hosts: impl IntoIterator<Item = u32>, port: u16) -> BTreeSet<SocketAddrV4> {
    let base = Ipv4Addr::new(127, 1, 0, 0).to_bits();
    hosts.into_iter().map(|host| SocketAddrV4::new((base + host).into(), port)).collect()
}

#[test]
fn translates_tcp_by_port_and_then_by_address() {
    let fixture = Fixture::new("translate");
    let accounting = fixture.open();
    let task = fixture.unrestricted_task(&accounting, "task");
    let mut addresses = accounting.stable_addresses().unwrap();
    addresses.set(ALL_PORTS, &backends([1], 0)).unwrap();
    addresses.set(SocketAddrV4::new(STABLE, 5432), &backends([2], 80)).unwrap();

    let program = "
for host in '127.9.9.9', '::ffff:127.9.9.9':
    assert reach(host) == '127.1.0.1'
    assert reach(host, 5432) == '127.1.0.2'
    assert reach(host, 81) == 'ECONNREFUSED'
assert reach('127.9.9.8') == '127.9.9.8'
assert reach('::127.9.9.9') == 'ENETUNREACH'

reused = socket()
assert reused.connect_ex(('127.9.9.9', 81))
reused.connect(('127.0.0.1', 80))
assert reused.getpeername() == ('127.0.0.1', 80)
";
    run(&task, program);
    assert_eq!(addresses.take_used().unwrap(), [STABLE]);
    assert!(addresses.take_used().unwrap().is_empty());

    addresses.set(ALL_PORTS, &backends(1..=3, 0)).unwrap();
    assert_eq!(reached(&task, 100), "127.1.0.1 127.1.0.2 127.1.0.3");
    addresses.set(ALL_PORTS, &backends(2..=3, 0)).unwrap();
    assert_eq!(reached(&task, 100), "127.1.0.2 127.1.0.3");
    addresses.set(ALL_PORTS, &BTreeSet::new()).unwrap();
    assert_eq!(reached(&task, 1), "ECONNREFUSED");
    addresses.remove(ALL_PORTS).unwrap();
    assert_eq!(reached(&task, 1), "127.9.9.9");
}

#[test]
fn connection_to_stable_address_gets_keepalive_unless_it_has_its_own() {
    let fixture = Fixture::new("keepalive");
    let accounting = fixture.open();
    let task = fixture.unrestricted_task(&accounting, "task");
    accounting.stable_addresses().unwrap().set(ALL_PORTS, &backends([1], 0)).unwrap();

    let program = "
def keepalive(host, idle=None):
    client = socket(AF_INET6 if ':' in host else AF_INET)
    if idle: client.setsockopt(SOL_TCP, TCP_KEEPIDLE, idle)
    client.connect((host, 80))
    return client.getsockopt(SOL_SOCKET, SO_KEEPALIVE), client.getsockopt(SOL_TCP, TCP_KEEPIDLE)

assert keepalive('127.9.9.9') == (1, 15)
assert keepalive('::ffff:127.9.9.9') == (1, 15)
assert keepalive('127.9.9.9', idle=300) == (0, 300)
assert keepalive('127.0.0.1') == (0, 7200)
";
    run(&task, program);
}

#[test]
fn every_connection_reaches_own_backend_while_lists_change() {
    let fixture = Fixture::new("churn");
    let accounting = fixture.open();
    let task = fixture.unrestricted_task(&accounting, "task");
    let mut addresses = accounting.stable_addresses().unwrap();
    addresses.set(ALL_PORTS, &backends([1], 0)).unwrap();

    let seen = std::thread::scope(|scope| {
        let client = scope.spawn(|| reached(&task, 10_000 / time_scale()));
        while !client.is_finished() {
            for hosts in [1..=9, 5..=5, 6..=8] {
                addresses.set(ALL_PORTS, &backends(hosts.clone(), 0)).unwrap();
                addresses.set(SocketAddrV4::new(STABLE, 81), &backends(hosts, 81)).unwrap();
            }
        }
        client.join().unwrap()
    });
    assert!(seen.split(' ').all(|address| address.starts_with("127.1.0.")), "{seen}");
}

#[test]
fn addresses_survive_restart_and_upgrade_of_layout() {
    let fixture = Fixture::new("keep");
    let task = fixture.task("task");
    let mut addresses = fixture.open().stable_addresses().unwrap();
    for frontend in backends(1000..11_000, 0) {
        addresses.set(frontend, &backends([9], 0)).unwrap();
    }
    addresses.set(ALL_PORTS, &backends(1..=3000, 0)).unwrap();
    drop(addresses);
    assert!(reached(&task, 1).starts_with("127.1."));

    fixture.open().stable_addresses().unwrap().set(ALL_PORTS, &backends([7], 0)).unwrap();
    let pins = fixture.options().pins;
    let layout = fs::read_dir(&pins).unwrap().next().unwrap().unwrap().path();
    fs::rename(layout, pins.join("v0")).unwrap();
    let upgraded = fixture.open();
    assert_eq!(upgraded.state().reuse, ReuseOutcome::Renewed);
    assert_eq!(upgraded.stable_addresses().unwrap().frontends().count(), 10_001);
    assert_eq!(reached(&task, 10), "127.1.0.7");
}

#[test]
fn full_map_still_replaces_backends() {
    let fixture = Fixture::new("crowded");
    let mut options = fixture.options();
    options.capacity = 1;
    let mut addresses = Accounting::open(&options, &[]).unwrap().stable_addresses().unwrap();
    for hosts in [1..100, 256..356] {
        let error = addresses.set(ALL_PORTS, &backends(hosts, 0)).unwrap_err();
        assert!(matches!(error, AddressError::Full { capacity: 16 }), "{error}");
    }
    let seen = reached(&fixture.task("task"), 100);
    assert!(seen.split(' ').all(|address| address.starts_with("127.1.1.")), "{seen}");

    addresses.set(ALL_PORTS, &backends([1], 0)).unwrap();
    addresses.set(SocketAddrV4::new(STABLE, 81), &backends(1..=15, 0)).unwrap();
}

#[test]
fn task_with_own_network_reaches_loopback_backend_at_gateway() {
    let fixture = Fixture::new("gateway");
    let accounting = fixture.open();
    let mut addresses = accounting.stable_addresses().unwrap();
    addresses.set(ALL_PORTS, &backends([1], 0)).unwrap();
    addresses.configure(None, Some(Ipv4Addr::new(127, 2, 0, 1))).unwrap();
    let mut grant = Grant::default();
    assert_eq!(reached(&fixture.task_with_grant(&accounting, "host", &grant), 1), "127.1.0.1");
    grant.ports.own_network = true;
    assert_eq!(reached(&fixture.task_with_grant(&accounting, "own", &grant), 1), "127.2.0.1");
}

#[test]
fn denies_udp_to_tunnel_port() {
    let fixture = Fixture::new("tunnel");
    let accounting = fixture.open();
    accounting.stable_addresses().unwrap().configure(Some(80), None).unwrap();

    let program = "
for family, host in (AF_INET, '127.0.0.1'), (AF_INET6, '::ffff:127.0.0.1'), (AF_INET6, '::1'):
    udp = socket(family, SOCK_DGRAM)
    for send in lambda peer: udp.sendto(b'', peer), udp.connect:
        send((host, 81))
        try: send((host, 80))
        except PermissionError: continue
        raise AssertionError((host, send))
assert reach('127.0.0.1') == '127.0.0.1'
";
    run(&fixture.unrestricted_task(&accounting, "task"), program);
}

#[test]
fn rejected_hook_turns_off_only_stable_addresses() {
    let fixture = Fixture::new("rejected");
    let mut options = fixture.options();
    // Turn `connect6` into a program for another hook, so that it cannot be loaded.
    let mut bytes = options.object.bytes().to_vec();
    let section = b"cgroup/connect6";
    while let Some(start) = bytes.windows(section.len()).position(|window| window == section) {
        bytes[start..][..section.len()].copy_from_slice(b"cgroup/recvmsg4");
    }
    options.object = Object::new(bytes);

    let accounting = Accounting::open(&options, &[]).unwrap();
    let off = Feature::ALL.into_iter().filter(|feature| !accounting.state().is_on(*feature));
    assert_eq!(Vec::from_iter(off), [Feature::Addresses]);
}
