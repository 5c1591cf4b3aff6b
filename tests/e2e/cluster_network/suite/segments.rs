//! The networks of Compose files keep roles, projects and services apart.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use mezzo_tests_harness::{Machine, retry};
use nix::sched::{CloneFlags, setns};

use crate::cluster_network::DROP_TIMEOUT;
use crate::cluster_network::testbed::{FAR, NEAR, Testbed};

const HTTP_PORT: u16 = 80;
const UDP_PORT: u16 = 9000;

/// The start of each file.
const COMMON: &str = "
x-service: &service
  image: IMAGE
  command: [sh, -c, 'echo page >index.html; exec httpd -f -p 80']
  stop_grace_period: 1s
";
/// Each agent gets an instance of each service.
const TWO_NETWORKS: &str = "
x-spread: &spread
  <<: *service
  deploy: {replicas: 2}
  x-mezzo: {minHealthyTime: 0, constraints: [[hostname, UNIQUE]]}
services:
  front: {<<: *spread, networks: [front]}
  back: {<<: *spread, networks: [back]}
networks: {front: , back: {internal: true}}
";

/// A task, whose network namespace the test enters. That needs no daemon.
struct Peer {
    task: String,
    namespace: File,
    address: Ipv4Addr,
    socket: UdpSocket,
}

impl Peer {
    fn all(bed: &Testbed) -> Result<Vec<Peer>> {
        let mut peers = Vec::new();
        for init in bed.agents.iter().flat_map(Machine::inits) {
            let namespace = File::open(format!("/proc/{}/ns/net", init.pid))?;
            let (socket, address) = inside(&namespace, || {
                let probe = UdpSocket::bind("0.0.0.0:0")?;
                probe.connect("192.0.2.1:9")?;
                let address: Ipv4Addr = probe.local_addr()?.ip().to_string().parse()?;
                Ok((UdpSocket::bind((Ipv4Addr::UNSPECIFIED, UDP_PORT))?, address))
            })?;
            socket.set_nonblocking(true)?;
            peers.push(Peer { task: init.task, namespace, address, socket });
        }
        Ok(peers)
    }

    /// Returns the id of the app, such as `shop_one_front`.
    fn app(&self) -> &str {
        self.task.split('.').next().unwrap_or_default()
    }

    fn connect(&self, target: impl Into<SocketAddr>) -> Result<()> {
        let target = target.into();
        inside(&self.namespace, || Ok(TcpStream::connect_timeout(&target, DROP_TIMEOUT)?)).map(drop)
    }
}

fn inside<T: Send>(namespace: &File, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let outcome = thread::scope(|scope| {
        let worker = scope.spawn(|| {
            setns(namespace, CloneFlags::CLONE_NEWNET)?;
            work()
        });
        worker.join()
    });
    outcome.map_err(|_| anyhow!("a thread has panicked"))?
}

/// Returns the protocol, the client and the server of each attempt that gets through.
fn open_paths(peers: &[Peer]) -> Result<BTreeSet<(&'static str, Ipv4Addr, Ipv4Addr)>> {
    for client in peers {
        // From the servers' port, the datagrams of two peers would be replies to each other.
        let sender = inside(&client.namespace, || Ok(UdpSocket::bind("0.0.0.0:0")?))?;
        for server in peers {
            sender.send_to(b"hello", (server.address, UDP_PORT))?;
        }
    }

    let pairs = peers.iter().flat_map(|client| peers.iter().map(move |server| (client, server)));
    let mut paths = BTreeSet::new();
    thread::scope(|scope| {
        let attempts = Vec::from_iter(pairs.map(|(client, server)| {
            let attempt = scope.spawn(move || client.connect((server.address, HTTP_PORT)).is_ok());
            (("tcp", client.address, server.address), attempt)
        }));
        for (path, attempt) in attempts {
            if attempt.join().unwrap_or_default() {
                paths.insert(path);
            }
        }
    });

    for server in peers {
        while let Ok((_, SocketAddr::V4(client))) = server.socket.recv_from(&mut [0]) {
            paths.insert(("udp", *client.ip(), server.address));
        }
    }
    Ok(paths)
}

/// Waits until all `allowed` pairs connect. Fails at once if another pair connects.
fn check_pairs(peers: &[Peer], allowed: impl Fn(&Peer, &Peer) -> bool) -> Result<()> {
    let mut expected = BTreeSet::new();
    for client in peers {
        for server in peers.iter().filter(|server| allowed(client, server)) {
            expected.extend(["tcp", "udp"].map(|name| (name, client.address, server.address)));
        }
    }

    let mut seen = BTreeSet::new();
    let outcome = retry("the allowed connections", || {
        seen.extend(open_paths(peers)?);
        let missing = Vec::from_iter(expected.difference(&seen));
        ensure!(missing.is_empty() || !seen.is_subset(&expected), "closed: {missing:?}");
        Ok(())
    });

    let names = Vec::from_iter(peers.iter().map(|peer| (peer.address, peer.app())));
    let leaks = Vec::from_iter(seen.difference(&expected));
    ensure!(leaks.is_empty(), "open: {leaks:?}, among {names:?}");
    outcome.with_context(|| format!("among {names:?}"))
}

fn apply(bed: &Testbed, laptop: &Machine, services: &str, flags: &str) -> Result<()> {
    let text = COMMON.replace("IMAGE", &bed.busybox) + services;
    fs::write(laptop.directory().join("compose.yaml"), text)?;
    laptop.script(&format!("mezzo app apply {flags}")).map(drop)
}

#[test]
fn only_services_of_one_network_connect_also_while_an_agent_restarts() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let other_laptop = bed.cluster.add_user("bob", &["--role", "blog"])?;
        retry("the second developer's access", || other_laptop.run(&["app", "ls"]))?;
        for laptop in [&*bed.laptop, &other_laptop] {
            for project in ["one", "two"] {
                apply(bed, laptop, TWO_NETWORKS, &format!("--group {project} --wait"))?;
            }
        }

        let peers = Peer::all(bed)?;
        ensure!(peers.len() == 16, "found {} tasks", peers.len());
        let master: SocketAddr = bed.cluster.first.master_address().parse()?;
        let check = || {
            check_pairs(&peers, |client, server| client.app() == server.app())?;
            for peer in &peers {
                let gets_out = peer.connect(master).is_ok();
                ensure!(gets_out == peer.app().ends_with("front"), "{}: {gets_out}", peer.task);
            }
            Ok(())
        };
        check()?;

        bed.agents[FAR].kill();
        check().context("while an agent is down")?;
        bed.agents[FAR].launch_again()?;
        check().context("while an agent starts")?;
        bed.agents[FAR].wait_until_ready()?;

        for agent in &mut bed.agents {
            agent.stop()?;
            agent.set_variable("MEZZO_EBPF", "off");
            agent.start_again()?;
        }
        check().context("without the fast path")
    })
}

#[test]
fn file_decides_which_other_clients_connect() -> Result<()> {
    const SHOP: &str = "
services:
  db: {<<: *service, networks: [back], expose: [80], x-mezzo: {routes: [db.example]}}
  api: {<<: *service, networks: [back, proxy], x-mezzo: {allowFrom: [reports]}}
networks: {back: {internal: true}, proxy: {external: true}}
";
    const EDGE: &str = "
services: {edge: {<<: *service, networks: [proxy]}}
networks: {proxy: {external: true}}
";
    const DB: &str = "db.shop.mezzo.internal";
    const API: &str = "api.shop.mezzo.internal";

    Testbed::with_two_agents(|bed| {
        apply(bed, &bed.laptop, SHOP, "--group /shop --wait")?;
        apply(bed, &bed.laptop, EDGE, "--group edge --wait")?;
        let is_edge = |peer: &Peer| peer.app().ends_with("_edge");
        let is_db = |peer: &Peer| peer.app().ends_with("_db");
        check_pairs(&Peer::all(bed)?, |client, server| {
            !(is_edge(client) && is_db(server) || is_db(client) && is_edge(server))
        })?;

        // The names lead to stable addresses.
        let colleague = bed.client("shop", NEAR, "--network cluster")?;
        let guest = bed.client("reports", NEAR, "--network cluster")?;
        let stranger = bed.client("other", FAR, "--network cluster")?;
        let on_host = bed.client("shop", FAR, "--network host")?;
        colleague.wait_for_page(DB, "page")?;
        guest.wait_for_page(API, "page")?;
        for (client, host) in [(&guest, DB), (&stranger, DB), (&stranger, API), (&on_host, DB)] {
            client.check_is_dropped(host)?;
        }

        // These tasks connect before the other machine can have learnt their addresses.
        for agent in &bed.agents {
            let line = format!("run --network cluster --agent {} --timeout 1m", agent.ip());
            bed.run_with_command(&line, &["busybox", "wget", "-qO-", &format!("http://{DB}")])?;
        }
        bed.run("app run api -- wget -qO- http://db")?;
        ensure!(bed.run("app run /shop/edge/edge -- nc -w 3 db.shop.mezzo.internal 80").is_err());

        let router = bed.cluster.first.router_address();
        let request =
            format!("busybox wget -Y off -qO- --header 'Host: db.example' http://{router}");
        retry("the route of an internal service", || bed.laptop.host().shell(&request)).map(drop)
    })
}

#[test]
fn old_and_new_tasks_connect_while_a_release_changes_their_networks() -> Result<()> {
    const BEFORE: &str = "
x-quick: &quick {<<: *service, x-mezzo: {minHealthyTime: 0}}
services: {proxy: *quick, web: *quick, db: *quick}
";
    // The canary keeps an old and a new task of `web`.
    const AFTER: &str = "
x-quick: &quick {<<: *service, x-mezzo: {minHealthyTime: 0}}
services:
  proxy: {<<: *quick, networks: [front]}
  web: {<<: *service, networks: [front, back], x-mezzo: {canary: 1, minHealthyTime: 0}}
  db: {<<: *quick, networks: [back]}
networks: {front: , back: }
";

    Testbed::with_two_agents(|bed| {
        let tasks = |bed: &Testbed| {
            Vec::from_iter(bed.agents.iter().flat_map(Machine::inits).map(|init| init.task))
        };
        apply(bed, &bed.laptop, BEFORE, "--group /shop --wait")?;
        let old = tasks(bed);

        apply(bed, &bed.laptop, AFTER, "--group /shop")?;
        retry("three new tasks beside the old task of web", || {
            let running = tasks(bed);
            let kept = running.iter().filter(|task| old.contains(task)).count();
            ensure!((running.len(), kept) == (4, 1), "{running:#?}");
            Ok(())
        })?;

        let is_web = |peer: &Peer| peer.app().ends_with("_web");
        check_pairs(&Peer::all(bed)?, |client, server| {
            is_web(client) || is_web(server) || client.app() == server.app()
        })
    })
}
