//! Logins, login links, logouts and followers.

use std::process::Command;

use mezzo_tests_harness::{Masters, http_request, output, scaled_timeout};
use nix::sys::signal::Signal;
use serde_json::json;

use super::tab::{SESSION, Tab};
use super::{BOB, OPS, Secured};
use crate::api::http::request_to;
use crate::apps::wait;
use crate::images::succeeded;

/// Prints the header with a JWT for `ops` that expires after the given seconds.
const SIGN_TOKEN: &str = r#"
import base64, hmac, sys, time
encode = lambda data: base64.urlsafe_b64encode(data).rstrip(b"=")
claims = b'{"sub":"ops","aud":"mezzo","exp":%d}' % (time.time() + int(sys.argv[1]))
signed = encode(b'{"alg":"HS256"}') + b"." + encode(claims)
print("Authorization: Bearer", (signed + b"." + encode(hmac.digest(b"secret", signed, "sha256"))).decode())
"#;

fn status(tab: &Tab) -> u16 {
    tab.curl(SESSION, &[]).status
}

#[test]
fn session_needs_cookie_and_key_and_serves_only_the_page() {
    let cluster = Secured::start(1, &[]);
    assert_eq!(cluster.tab(0).curl("/ui/", &[]).status, 200);
    let refused = cluster.tab(0).curl(SESSION, &["-XPOST", "--user", "bob:wrong"]);
    assert_eq!((refused.status, refused.header("www-authenticate")), (401, None));

    let bob = cluster.tab(0).log_in(&BOB);
    assert_eq!(bob.curl(SESSION, &[]).json()["principal"], "bob");

    let mut without_key = bob.clone();
    let mut without_cookie = bob.clone();
    let mut forged = bob.clone();
    without_key.key = None;
    without_cookie.cookie.clear();
    forged.cookie.pop();
    for thief in [without_key, without_cookie, forged] {
        assert_eq!(status(&thief), 401);
        let refusal = thief
            .socket_from(&format!("https://{}", bob.address))
            .expect_err("the socket should be refused");
        assert!(refusal.contains("401"), "{refusal}");
    }

    // A session gives no access to the APIs, and cannot create sessions or tickets.
    for path in [
        "/state",
        "/api/v1",
        SESSION,
        "/ui/api/session/",
        "/ui/api/tickets",
        "/master/ui/api/tickets",
    ] {
        assert!(matches!(bob.curl(path, &["-XPOST"]).status, 401 | 404), "{path}");
    }

    // Even the password gives no access to the stored sessions.
    let list = json!({ "namespace": "mezzo.sessions", "list": {} }).to_string();
    let listed = bob.curl(
        "/api/v1/state",
        &[BOB[0], BOB[1], "-HContent-Type: application/json", "--data", &list],
    );
    assert!(listed.body.contains("is reserved"), "{listed:?}");
}

#[test]
fn session_and_its_socket_end_when_the_token_expires() {
    let cluster = Secured::start(1, &[]);
    let lifetime = scaled_timeout(12).as_secs().to_string();
    let header = output(Command::new("python3").args(["-c", SIGN_TOKEN, &lifetime]))
        .expect("Python should run");
    let tab = cluster.tab(0).log_in(&["--header", &succeeded(&header)]);
    assert_eq!(tab.socket().next(), None);
    assert_eq!(status(&tab), 401);
}

#[test]
fn new_password_ends_only_the_sessions_of_its_principal() {
    let mut cluster = Secured::start(1, &[]);
    let ops = cluster.tab(0).log_in(&OPS);
    let bob = cluster.tab(0).log_in(&BOB);
    let known =
        std::fs::read_to_string(cluster.keys.path("known")).expect("the file should be readable");
    cluster.keys.write("known", &known.replace("hunter2", "hunter3"));
    cluster.masters.signal_and_wait(0, Signal::SIGKILL).expect("the master should exit");
    cluster.masters.start_founder(0).expect("the master should start");
    ops.wait_for_leader();
    assert_eq!((status(&ops), status(&bob)), (200, 401));
}

#[test]
fn logins_logouts_and_used_links_survive_frozen_leader() {
    let cluster = Secured::start(3, &[]);
    let leader = cluster.leader();
    let guest = cluster.tab((leader + 1) % 3);
    assert_eq!(guest.curl("/ui/", &[]).status, 200);
    assert_eq!(status(&guest), 401, "the follower should not lend its certificate");

    // Only a master may speak for the holder of a certificate. `b3Bz` is `ops`.
    let [certificate, key] =
        ["agent.pem", "agent-key.pem"].map(|name| cluster.certificates.path(name));
    let forged = [
        "--cert",
        &certificate,
        "--key",
        &key,
        "-Hmezzo-certificate-principal: b3Bz",
        "-Hmezzo-trusted-user: true",
    ];
    assert_eq!(cluster.tab(leader).curl(SESSION, &forged).status, 401);
    assert_eq!(guest.curl(SESSION, &forged[..5]).json()["principal"], "agent");

    let link = succeeded(&cluster.mezzo(&["ui", "--direct", "--master", &guest.address]));
    let ticket = link.strip_prefix(&format!("https://{}/ui/#", guest.address)).expect(&link);
    let with_ticket = ["-XPOST", "--get", "--data", ticket];
    let ops = guest.clone().log_in(&with_ticket);
    let bob = guest.clone().log_in(&BOB);
    assert_eq!(guest.curl(SESSION, &with_ticket).status, 401);
    let refusal =
        ops.socket_from("https://127.0.0.1:31000").expect_err("a task's page should be refused");
    assert!(refusal.contains("403"), "{refusal}");

    let mut kept = ops.socket();
    let mut closed = bob.socket();
    assert_eq!(bob.curl(SESSION, &["-XDELETE"]).status, 204);
    assert_eq!(closed.next(), None);
    assert_eq!(kept.call("search", &json!({ "text": "x" }))["type"], "data");

    cluster.masters.signal(leader, Signal::SIGSTOP).expect("the leader should freeze");
    // Read until the socket closes.
    kept.for_each(drop);
    ops.wait_for_leader();
    assert_eq!(ops.curl(SESSION, &[]).json()["principal"], "ops");
    assert_eq!((status(&bob), guest.curl(SESSION, &with_ticket).status), (401, 401));
}

#[test]
fn open_cluster_needs_no_login_but_refuses_other_sites_and_tasks() {
    let mut masters = Masters::bootstrap(3).expect("the masters should start");
    let leader = masters.leader().expect("a master should lead");
    let follower = masters.address((leader + 1) % 3);

    for address in [follower, masters.address(leader)] {
        let get = |host| {
            http_request(address, host, "GET", SESSION, "").expect("the master should respond")
        };
        wait("a leader", || (get(address).status == 200).then_some(()));
        let link =
            succeeded(&masters.mezzo(&["ui", "--master", address]).expect("mezzo should run"));
        assert_eq!(link, format!("http://{address}/ui/"));

        assert_eq!(get("evil.example").status, 403);
        for header in [("Origin", "http://127.0.0.1:31000"), ("Sec-Fetch-Site", "same-site")] {
            assert_eq!(
                request_to(address, "POST", "/ui/api/scheduler/v2/apps", &[header], b"").code,
                403
            );
        }

        let mut task = Tab::socket_of_user(address, 65534);
        let refused = task.call("handOver", &json!({ "nodeId": 0 }));
        assert_eq!(refused["error"]["status"], 403, "{refused}");
    }
}
