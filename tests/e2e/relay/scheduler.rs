//! The app scheduler through the master.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use mezzo_proto::v1::state::{self, Change};
use mezzo_tests_harness::{Cluster, FAR, Marathon, Masters, Options, Wire, http_request};
use serde_json::json;

use super::{ACLS, BOB, OPS, Secured};
use crate::api::http::{JSON, request_to};
use crate::apps::wait;
use crate::images::succeeded;
use crate::security::access::Keys;

const APPS: &str = "/ui/api/scheduler/v2/apps";

fn start_scheduler(cluster: &Secured, certificate: &str, flags: &[&str]) -> Marathon {
    let [ca, certificate, key] = cluster.certificates.flags_for(certificate);
    let flags = [&[&*ca, &certificate, &key], flags].concat();
    Marathon::start(&cluster.masters.addresses(), &flags).expect("the scheduler should start")
}

#[test]
fn scheduler_needs_its_certificate_and_applies_the_permissions_of_the_caller() {
    let cluster = Secured::start(1, &[]);
    let ops = cluster.tab(0).log_in(&OPS);
    let bob = cluster.tab(0).log_in(&BOB);
    assert!(ops.curl(APPS, &[]).body.contains("no app scheduler is registered"));
    let _impostor = start_scheduler(&cluster, "agent", &[]);
    wait("the refusal of the impostor", || {
        ops.curl(APPS, &[]).body.contains("invalid peer certificate").then_some(())
    });

    succeeded(&cluster.mezzo(&[
        "certs",
        "--dir",
        &cluster.certificates.path(""),
        "marathon",
        "--host=127.0.0.1",
    ]));
    let _scheduler = start_scheduler(&cluster, "marathon", &[ACLS]);
    wait("the scheduler", || (ops.curl(APPS, &[]).status == 200).then_some(()));
    assert_eq!(cluster.tab(0).curl(APPS, &[]).status, 401);
    assert_eq!(ops.curl("/ui/api/scheduler/metrics", &[]).status, 404);

    let mut watch = bob.socket();
    assert_eq!(
        watch.call("schedulerWatch", &json!({ "path": "/v2/apps" }))["data"]["body"]["apps"],
        json!([])
    );
    let create = json!({ "method": "POST", "path": "/v2/apps", "body": { "id": "/web", "cmd": "true", "instances": 0 } });
    assert_eq!(bob.socket().call("scheduler", &create)["data"]["status"], 403);
    assert_eq!(ops.socket().call("scheduler", &create)["data"]["status"], 201);
    assert!(watch.any(|message| message["data"]["body"]["apps"][0]["id"] == "/web"));
}

#[test]
fn relay_bypasses_neither_the_credentials_of_the_scheduler_nor_the_acls_of_the_master() {
    let cluster = Secured::start(1, &[]);
    succeeded(&cluster.mezzo(&[
        "certs",
        "--dir",
        &cluster.certificates.path(""),
        "marathon",
        "--host=127.0.0.1",
    ]));
    cluster.keys.write("users", r#"{"credentials": [{"principal": "bob", "secret": "other"}]}"#);
    let _scheduler =
        start_scheduler(&cluster, "marathon", &[&cluster.keys.flag("http-credentials", "users")]);

    for (user, advice) in [(OPS, "--http-credentials"), (BOB, "--acls")] {
        let reply = wait("the scheduler", || {
            Some(cluster.tab(0).curl(APPS, &user)).filter(|reply| reply.status != 503)
        });
        assert!(reply.status == 403 && reply.body.contains(advice), "{reply:?}");
    }
}

/// Registers a framework that claims to be the app scheduler at the address of `victim`.
fn pose_as_scheduler(master: &str, headers: &[(&str, &str)], victim: &TcpListener) {
    let address = victim.local_addr().expect("the port should be bound").to_string();
    store_leader(master, headers, &address);
    let url = format!("http://{address}/chosen/path?");
    let info =
        json!({ "user": "nobody", "name": "marathon", "webui_url": url, "failover_timeout": 1000 });
    let call = json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": info } });
    request_to(master, "POST", "/api/v1/scheduler", headers, call.to_string().as_bytes()).record();
}

fn store_leader(master: &str, headers: &[(&str, &str)], address: &str) {
    let value = Some(json!({ "address": address, "token": "secret" }).to_string().into());
    let changes =
        vec![Change { key: "leader".to_owned(), value, expected_version: None, encrypt: false }];
    let write = state::call::Call::Write(state::Write { changes, ..Default::default() });
    let call = state::Call { namespace: "marathon".to_owned(), epoch: 0, call: Some(write) };
    let body = mezzo_proto::json::to_vec(&call);
    wait("the store", || {
        (request_to(master, "POST", "/api/v1/state", headers, &body).code == 200).then_some(())
    });
}

/// Answers each request of one connection with 200, and returns the request lines.
fn serve_once(victim: &TcpListener) -> Vec<String> {
    let (stream, _) = victim.accept().expect("the master should connect");
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);

    let mut requests = Vec::new();
    for line in lines.filter(|line| line.ends_with("HTTP/1.1")) {
        (&stream)
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            .expect("the write should succeed");
        requests.push(line);
    }
    requests
}

#[test]
fn framework_cannot_point_the_relay_at_another_service() {
    let masters = Masters::bootstrap(1).expect("the master should start");
    let master = masters.address(0);
    let victim = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    pose_as_scheduler(master, &[JSON], &victim);
    let requests = std::thread::spawn(move || serve_once(&victim));
    let reply =
        http_request(master, master, "DELETE", APPS, "").expect("the master should respond");
    assert!(reply.body.contains("is not the leading app scheduler"), "{reply:?}");
    assert_eq!(requests.join().expect("the server should not panic"), ["HEAD /ping HTTP/1.1"]);
}

#[test]
fn remote_framework_of_another_principal_gets_no_request_without_tls() {
    let wire = Wire::new().expect("the hosts should be created");
    let keys = Keys::new();
    let impostor = wire.far.run(|| TcpListener::bind((FAR, 0))).expect("a port should be free");
    wire.near.run(|| {
        let master_flags = vec![keys.flag("credentials", "known")];
        let mut cluster = Cluster::prepare(Options { master_flags, ..Options::default() })
            .expect("the cluster should be set up");
        cluster.start_master().expect("the master should start");

        // Basic authentication for `agent:a1` and for `bob:hunter2`.
        pose_as_scheduler(
            cluster.address(),
            &[JSON, ("Authorization", "Basic YWdlbnQ6YTE=")],
            &impostor,
        );

        let reply = request_to(
            cluster.address(),
            "GET",
            APPS,
            &[("Authorization", "Basic Ym9iOmh1bnRlcjI=")],
            b"",
        )
        .body();
        assert!(reply.contains("cannot verify"), "{reply}");
    });
    assert!(serve_once(&impostor).is_empty());
}

#[test]
fn port_of_former_leader_does_not_get_the_new_token() {
    let masters = Masters::bootstrap(1).expect("the master should start");
    let master = masters.address(0);
    let former = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    pose_as_scheduler(master, &[JSON], &former);
    store_leader(master, &[JSON], "127.0.0.1:1");
    let reply = http_request(master, master, "GET", APPS, "").expect("the master should respond");
    assert_eq!(reply.status, 503);
    former.set_nonblocking(true).expect("the mode should be set");
    assert!(former.accept().is_err(), "the master connected to the former leader");
}
