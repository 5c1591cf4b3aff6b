//! Tests of UDP to stable addresses, and of the resolver 127.0.0.11.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::process::{Child, ChildStdout, Stdio};

use mezzo_agent_accounting::{Grant, Resolver, StableAddresses};
use mezzo_agent_sys::network_namespace_cookie;

use crate::fixture::{Fixture, Task, eventually, python};

const STABLE: Ipv4Addr = Ipv4Addr::new(127, 9, 9, 9);

/// Serves port 53 of 127.1.0.1 to 127.1.0.3, and evaluates each line of its input. `ask` returns
/// the number of the server that has got a datagram, and the source of the reply.
const PROGRAM: &str = "
import os, select, sys
from socket import *
os.system('ip link set lo up')
def udp(family=AF_INET): return socket(family, SOCK_DGRAM)
servers = [udp() for _ in range(3)]
for number, server in enumerate(servers, 1): server.bind((f'127.1.0.{number}', 53))
listener = create_server(('127.1.0.1', 53))
def ask(client, host=None):
    try: client.sendto(b'', (host, 53)) if host else client.send(b'')
    except ConnectionRefusedError: return 'refused'
    ready = select.select(servers + [client], [], [], 0.2)[0]
    if not ready or ready[0] is client: return 'lost'
    ready[0].sendto(b'', ready[0].recvfrom(1)[1])
    # A socket that has moved to another backend meanwhile drops the reply.
    if not select.select([client], [], [], 0.2)[0]: return 'lost'
    return f'{servers.index(ready[0]) + 1} from {client.recvfrom(1)[1][0]}'
def connected(family, host):
    client = udp(family)
    client.connect((host, 53))
    return client
print()
for line in sys.stdin: print(eval(line))
";

/// Runs [`PROGRAM`] in a new network namespace. The fixture ends the process.
struct Client {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Client {
    fn start(task: &Task) -> Self {
        let mut command = task.command("nested", &["unshare", "--net", python(), "-uc", PROGRAM]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        output.read_line(&mut String::new()).unwrap();
        Self { process, output }
    }

    fn eval(&mut self, expression: &str) -> String {
        writeln!(self.process.stdin.as_mut().unwrap(), "{expression}").unwrap();
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim().to_owned()
    }
}

fn set_backends(addresses: &mut StableAddresses, servers: &[u8]) {
    let backend = |number: &u8| SocketAddrV4::new(Ipv4Addr::new(127, 1, 0, *number), 0);
    addresses.set(SocketAddrV4::new(STABLE, 0), &servers.iter().map(backend).collect()).unwrap();
    addresses.reconnect(&BTreeSet::from([STABLE])).unwrap();
}

#[test]
fn socket_keeps_its_backend_until_that_ends() {
    let fixture = Fixture::new("sendto");
    let accounting = fixture.open();
    let mut client = Client::start(&fixture.unrestricted_task(&accounting, "task"));
    let addresses = &mut accounting.stable_addresses().unwrap();
    set_backends(addresses, &[1, 2, 3]);
    let spread = "sorted({ask(udp(), '127.9.9.9')[0] for _ in range(100)})";
    assert_eq!(client.eval(spread), "['1', '2', '3']");

    // The backend 3 changes its position when the backend 1 leaves.
    client.eval(
        "(clients := [it for it in (udp() for _ in range(100)) if ask(it, '127.9.9.9')[0] == '3'])",
    );
    let answers = "{ask(it, '127.9.9.9') for it in clients}";
    for (servers, expected) in [(&[1, 2, 3][..], 3), (&[2, 3], 3), (&[1], 1)] {
        set_backends(addresses, servers);
        assert_eq!(client.eval(answers), format!("{{'{expected} from 127.9.9.9'}}"));
    }

    assert_eq!(client.eval("ask(clients[0], '127.1.0.1')"), "1 from 127.1.0.1");
    assert_eq!(client.eval("ask(clients[0], '127.9.9.9')"), "1 from 127.9.9.9");
    assert_eq!(client.eval("ask(udp(AF_INET6), '::ffff:127.9.9.9')"), "1 from ::ffff:127.9.9.9");
    set_backends(addresses, &[]);
    assert_eq!(client.eval("ask(clients[0], '127.9.9.9')"), "lost");
}

#[test]
fn connected_socket_follows_backends_also_after_restart_of_agent() {
    let fixture = Fixture::new("reconnect");
    let accounting = fixture.open();
    let mut client = Client::start(&fixture.unrestricted_task(&accounting, "task"));
    set_backends(&mut accounting.stable_addresses().unwrap(), &[]);
    client.eval("(v4 := connected(AF_INET, '127.9.9.9'))");
    client.eval("(v6 := connected(AF_INET6, '::ffff:127.9.9.9'))");
    let local_addresses = client.eval("v4.getsockname(), v6.getsockname()");
    drop(accounting);

    let addresses = &mut fixture.open().stable_addresses().unwrap();
    for server in [1, 2] {
        set_backends(addresses, &[server]);
        for (socket, host) in [("v4", "127.9.9.9"), ("v6", "::ffff:127.9.9.9")] {
            let expected = format!("{server} from {host}");
            eventually(&expected, || {
                (client.eval(&format!("ask({socket})")) == expected).then_some(())
            });
            assert_eq!(client.eval(&format!("{socket}.getpeername()[0]")), host);
        }
    }
    assert_eq!(client.eval("v4.getsockname(), v6.getsockname()"), local_addresses);
}

#[test]
fn resolver_answers_only_in_namespace_of_task() {
    let fixture = Fixture::new("resolver");
    let accounting = fixture.open();
    let task = fixture.unrestricted_task(&accounting, "task");
    let mut client = Client::start(&task);
    let namespace = File::open(format!("/proc/{}/ns/net", client.process.id())).unwrap();
    let resolver = Resolver {
        namespace: network_namespace_cookie(namespace.as_fd()).unwrap(),
        address: Ipv4Addr::new(127, 1, 0, 1),
    };
    accounting.admit(task.id, &Grant { resolver: Some(resolver), ..Grant::default() }).unwrap();
    accounting.admit(task.id, &Grant::default()).unwrap();

    assert_eq!(client.eval("ask(udp(), '127.0.0.11')"), "1 from 127.0.0.11");
    assert_eq!(client.eval("ask(connected(AF_INET, '127.0.0.11'))"), "1 from 127.0.0.11");
    assert_eq!(client.eval("create_connection(('127.0.0.11', 53)).getpeername()[0]"), "127.0.0.11");
    assert_eq!(Client::start(&task).eval("ask(udp(), '127.0.0.11')"), "lost");
}
