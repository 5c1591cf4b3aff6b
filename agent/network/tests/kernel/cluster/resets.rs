//! Connections to addresses without a container, on both built-in networks.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, TcpStream};
use std::time::Duration;

use mezzo_agent_network::{Attachment, Config};

use super::{Pair, member, settings};
use crate::fixture::{Agent, Machine, bridge, dual_stack};
use crate::node::{Node, ip, transfer};

test_on_both_paths!(
    ended_container_resets_clients_on_all_networks,
    ended_container_resets_clients_of_its_mapped_port,
    rebooted_machine_resets_connections_that_it_has_never_seen,
    missing_peer_keeps_connections_until_its_removal_is_confirmed,
);

/// Ends a container before its kernel can close any connection.
fn end_silently(agent: &Agent, id: &str, container: &Node) {
    container.sh("ip link delete eth0");
    agent.detach(id);
}

/// Returns a client on each network of the agent on the host.
fn clients(machine: &Machine, agent: &Agent) -> [Node; 4] {
    let namespace = machine.host.namespace.try_clone().unwrap();
    [
        agent.attach("open", member("a", &[], &[])),
        agent.attach("filtered", member("a", &["b"], &[])),
        agent.attach("bridged", bridge(&[])),
        Node { namespace, attachment: Attachment::default() },
    ]
}

#[track_caller]
fn assert_reset(mut stream: &TcpStream) {
    let description = format!("{stream:?}");
    let outcome = stream.write(b"query").and_then(|_| stream.read(&mut [0]));
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::ConnectionReset, "{description}");
}

#[track_caller]
fn assert_refused(client: &Node, address: IpAddr) {
    let error = client.connect((address, 80)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{address}");
}

fn ended_container_resets_clients_on_all_networks(machine: &Machine) {
    let Pair { near, far, .. } = Pair::start(machine, dual_stack());
    let clients = clients(machine, &near);

    for (agent, id, request) in [
        (&near, "a", bridge(&[])),
        (&near, "b", member("a", &[], &[])),
        (&far, "c", member("a", &[], &[])),
    ] {
        let server = agent.attach(id, request);
        let mut connections = Vec::new();
        for &address in server.addresses() {
            connections.extend(clients.iter().map(|node| node.stream_to((address, 80), &server)));
        }

        end_silently(agent, id, &server);
        for (stream, _) in &connections {
            assert_reset(stream);
        }
        for client in &clients {
            assert_refused(client, server.ip());
        }

        let socket = clients[0].udp(clients[0].ip(), 0);
        socket.connect((server.ip(), 80)).unwrap();
        socket.send(b"query").unwrap();
        assert_eq!(socket.recv(&mut []).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
}

fn ended_container_resets_clients_of_its_mapped_port(machine: &Machine) {
    let Pair { near, remote, .. } = Pair::start(machine, Config::default());
    let [open, filtered, bridged, _] = clients(machine, &near);

    for (id, port, request) in
        [("a", 8000, bridge(&[8000])), ("b", 9000, member("a", &[], &[9000]))]
    {
        let server = near.attach(id, request);
        let connections = [&open, &filtered, &bridged, &remote]
            .map(|client| client.stream_to((ip("192.0.2.1"), port), &server));

        end_silently(&near, id, &server);
        for (stream, _) in &connections {
            assert_reset(stream);
        }
    }
}

fn rebooted_machine_resets_connections_that_it_has_never_seen(machine: &Machine) {
    let Pair { near, far, .. } = Pair::start(machine, Config::default());
    let clients = clients(machine, &near);
    let server = far.attach("server", member("a", &[], &[]));
    let connect = |client: &Node| client.stream_to((server.ip(), 80), &server);
    let sending = clients.each_ref().map(connect);
    let closing = clients.each_ref().map(connect);

    machine.host.sh("ip link delete wire");
    let booted = machine.remote();
    let agent = machine.start_on(&booted, "booted", Config::default(), &[]);
    agent.assign(settings(1, |_| {}));

    for (stream, _) in &sending {
        assert_reset(stream);
    }
    // Connection tracking adopts an unknown connection at its data, but calls its FIN invalid.
    for (mut stream, _server_end) in closing {
        stream.shutdown(Shutdown::Write).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}

fn missing_peer_keeps_connections_until_its_removal_is_confirmed(machine: &Machine) {
    let Pair { near, far, .. } = Pair::start(machine, Config::default());
    let clients = clients(machine, &near);
    let server = far.attach("server", member("a", &[], &[]));
    let connections = clients.each_ref().map(|node| node.stream_to((server.ip(), 80), &server));
    let without_far = || settings(0, |tunnel| tunnel.peers.truncate(1));

    near.assign(without_far());
    for mut stream in connections.iter().map(|(stream, _)| stream) {
        stream.write_all(b"query").unwrap();
    }
    near.assign(settings(0, |_| {}));
    for (from, to) in &connections {
        transfer(from, to);
    }

    near.assign(without_far());
    let removed = vec!["10.192.4.0/22".parse().unwrap()];
    near.runtime.block_on(near.networks.cluster().confirm_removal(removed));
    for (stream, _) in &connections {
        assert_reset(stream);
    }
}

#[test]
fn outsider_learns_nothing_about_unused_addresses() {
    let machine = Machine::new();
    let outsider = machine.remote();
    let agent = machine.agent(Config::default());
    let container = agent.attach("a", bridge(&[]));
    end_silently(&agent, "a", &container);

    outsider.sh("ip route add default via 192.0.2.1");
    let target = (container.ip(), 80).into();
    let outcome = outsider.run(|| TcpStream::connect_timeout(&target, Duration::from_millis(200)));
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::TimedOut);
}
