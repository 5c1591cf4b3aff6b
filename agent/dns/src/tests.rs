//! Tests of the server over real sockets, with a fake master.

mod cluster_names;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all, pending, ready};
use hickory_proto::op::{self, Message, OpCode, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use mezzo_proto::internal::v1::{Instance, LookupRequest, LookupResponse};
use mezzo_proto::v1::state::Port;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::cache::{Cache, Key};
use crate::clients::OPEN_PER_CLIENT_MAX;
use crate::server::{read_message, write_message};
use crate::{Directory, Dns};

/// Knows `web-prod.f.mesos` and the cluster names that begin with `db` with one instance, and
/// `many.f.mesos` with 200.
#[derive(Debug, Default)]
struct FakeMaster {
    lookups: AtomicUsize,
    link: watch::Sender<Link>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Link {
    #[default]
    Working,
    Silent,
    Closed,
}

impl Directory for FakeMaster {
    fn connected(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.link.subscribe().wait_for(|link| *link != Link::Closed).await.unwrap();
        })
    }

    fn is_connected(&self) -> bool {
        *self.link.borrow() != Link::Closed
    }

    fn lookup(&self, request: LookupRequest) -> BoxFuture<'_, Option<LookupResponse>> {
        self.lookups.fetch_add(1, Ordering::Relaxed);
        match *self.link.borrow() {
            Link::Working => {}
            Link::Silent => return Box::pin(pending()),
            Link::Closed => return Box::pin(ready(None)),
        }

        let port = |number, protocol: &str, name: &str| Port {
            number,
            protocol: protocol.into(),
            name: name.into(),
        };
        let instance = |number| Instance {
            addresses: vec![format!("10.0.0.{number}"), format!("fd00::{number}")],
            ports: vec![port(53, "udp", "")],
            host_address: "192.0.2.1".to_owned(),
            host_ports: vec![port(31000, "tcp", "http"), port(31001, "tcp", "admin")],
            ..Instance::default()
        };

        let count = match (&*request.name, &*request.framework) {
            ("web-prod", "f") => 1,
            ("many", "f") => 200,
            _ if request.cluster_name.starts_with("db") => 1,
            _ => 0,
        };
        let instances = (1..=count).map(instance).collect();
        Box::pin(async move {
            let incomplete = request.name == "unreported";
            let awaits_tasks = request.cluster_name.starts_with("db-starting");
            Some(LookupResponse { instances, incomplete, awaits_tasks })
        })
    }
}

struct Server {
    udp: SocketAddr,
    tcp: SocketAddr,
}

impl Server {
    async fn start() -> Self {
        let closed_port = SocketAddr::from(([127, 0, 0, 1], 1));
        Self::serve(Dns::new(Arc::new(FakeMaster::default()), vec![closed_port])).await
    }

    async fn serve(dns: Dns) -> Self {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { udp: udp.local_addr().unwrap(), tcp: tcp.local_addr().unwrap() };
        tokio::spawn(dns.serve(udp, tcp));
        server
    }

    async fn ask(&self, query: &Message) -> Message {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(&query.to_vec().unwrap(), self.udp).await.unwrap();
        let mut buffer = [0; 512];
        let length = timeout(Duration::from_secs(30), socket.recv(&mut buffer))
            .await
            .expect("the server should answer")
            .unwrap();
        Message::from_vec(&buffer[..length]).unwrap()
    }
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.add_query(op::Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

#[tokio::test]
async fn answers_each_form_of_name() {
    use RecordType::{A, AAAA, SRV, TXT};
    let server = Server::start().await;
    for (name, kind, expected) in [
        ("web-prod.f.mesos", A, "10.0.0.1"),
        ("WEB.prod.F.Mesos", AAAA, "fd00::1"),
        ("web-prod.f.slave.mesos", A, "192.0.2.1"),
        ("web-prod.f.mesos", TXT, ""),
        (
            "_web.prod._tcp.f.mesos",
            SRV,
            "0 1 31000 ip-192-0-2-1.mesos., 0 1 31001 ip-192-0-2-1.mesos.",
        ),
        ("_admin._web-prod._tcp.f.mesos", SRV, "0 1 31001 ip-192-0-2-1.mesos."),
        (
            "_web-prod._udp.f.mesos",
            SRV,
            "0 1 53 ip-10-0-0-1.mesos., 0 1 53 ip-fd00-0-0-0-0-0-0-1.mesos.",
        ),
        ("_web-prod._udp.f.slave.mesos", SRV, ""),
        ("ip-192-0-2-1.mesos", A, "192.0.2.1"),
        ("ip-fd00-0-0-0-0-0-0-1.mesos", AAAA, "fd00::1"),
    ] {
        let response = server.ask(&query(name, kind)).await;
        let mut answers =
            Vec::from_iter(response.answers.iter().map(|record| record.data.to_string()));
        answers.sort();
        assert_eq!(
            (response.metadata.response_code, &*answers.join(", ")),
            (ResponseCode::NoError, expected),
            "{name}"
        );
    }
}

#[tokio::test]
async fn tells_missing_names_from_failures_and_refusals() {
    let server = Server::start().await;
    let mut update = query("example.org", RecordType::SOA);
    update.metadata.op_code = OpCode::Update;

    for (query, code) in [
        (query("missing.f.mesos", RecordType::A), ResponseCode::NXDomain),
        (query("unreported.f.mesos", RecordType::A), ResponseCode::ServFail),
        (query("example.org", RecordType::A), ResponseCode::ServFail),
        (query("example.org", RecordType::AXFR), ResponseCode::Refused),
        (update, ResponseCode::NotImp),
        (Message::query(), ResponseCode::FormErr),
    ] {
        assert_eq!(server.ask(&query).await.metadata.response_code, code, "{query}");
    }
}

#[tokio::test]
async fn denies_reverse_names_of_task_addresses_and_forwards_other_reverse_names() {
    use ResponseCode::{NXDomain, ServFail};
    let closed_port = SocketAddr::from(([127, 0, 0, 1], 1));
    let dns = Dns::new(Arc::new(FakeMaster::default()), vec![closed_port]);
    dns.task_ranges().insert("cluster".to_owned(), vec!["10.192.0.0/12".parse().unwrap()]);
    let server = Server::serve(dns.clone()).await;
    let ask = async |name| {
        let metadata = server.ask(&query(name, RecordType::PTR)).await.metadata;
        (metadata.response_code, metadata.authoritative)
    };

    assert_eq!(ask("2.4.192.10.IN-ADDR.arpa").await, (NXDomain, true));
    assert_eq!(ask("10.192.4.2.in-addr.arpa").await, (ServFail, false));

    dns.task_ranges().remove("cluster");
    assert_eq!(ask("2.4.192.10.in-addr.arpa").await, (ServFail, false));
}

#[tokio::test]
async fn truncates_long_answer_only_over_udp() {
    let server = Server::start().await;
    let query = query("many.f.mesos", RecordType::A);
    let response = server.ask(&query).await;
    assert!(response.metadata.truncation && !response.answers.is_empty());
    let mut stream = TcpStream::connect(server.tcp).await.unwrap();
    write_message(&mut stream, &query.to_vec().unwrap()).await.unwrap();
    let response = Message::from_vec(&read_message(&mut stream, usize::MAX).await.unwrap());
    assert_eq!(response.unwrap().answers.len(), 200);
}

#[tokio::test]
async fn concurrent_queries_share_one_lookup_and_throttled_queries_cause_none() {
    let master = Arc::new(FakeMaster::default());
    let cache = Cache::new(master.clone());
    let key = Key::Mesos { framework: "f".to_owned(), name: "many".to_owned() };
    assert_eq!(cache.get(&key, || false).await, None);
    let answers = join_all((0..20).map(|_| cache.get(&key, || true))).await;
    assert!(answers.iter().all(Option::is_some));
    assert_eq!(master.lookups.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn answers_known_name_while_other_queries_wait_for_dead_resolver_and_lost_master() {
    for link in [Link::Silent, Link::Closed] {
        let resolver = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let master = Arc::new(FakeMaster::default());
        let previous = Dns::new(master.clone(), Vec::new());
        let known = query("web-prod.f.mesos", RecordType::A);
        Server::serve(previous.clone()).await.ask(&known).await;

        master.link.send_replace(link);
        let dns = Dns::new(master, vec![resolver.local_addr().unwrap()]);
        for name in previous.export_cache() {
            dns.import_name(name);
        }
        let server = Server::serve(dns).await;

        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for number in 0..=OPEN_PER_CLIENT_MAX {
            for domain in ["example.org", "f.mesos"] {
                let waiting = query(&format!("n{number}.{domain}"), RecordType::A);
                client.send_to(&waiting.to_vec().unwrap(), server.udp).await.unwrap();
            }
            assert_eq!(server.ask(&known).await.answers.len(), 1, "{link:?}");
        }
    }
}

#[tokio::test]
async fn cache_miss_waits_for_registration_and_stop_waits_for_its_answer() {
    let master = Arc::new(FakeMaster::default());
    master.link.send_replace(Link::Closed);
    let dns = Dns::new(master.clone(), Vec::new());
    let server = Server::serve(dns.clone()).await;

    let query = query("web-prod.f.mesos", RecordType::A);
    let stop_and_register = async {
        while master.link.is_closed() {
            tokio::task::yield_now().await;
        }
        tokio::join!(dns.stop(), async { master.link.send_replace(Link::Working) });
    };
    let (response, ()) = tokio::join!(server.ask(&query), stop_and_register);
    assert_eq!(response.answers.len(), 1);
}
