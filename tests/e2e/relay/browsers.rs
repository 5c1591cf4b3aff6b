//! The two ways for a browser that does not trust the cluster's CA: the proxy of `mezzo ui`, and
//! `--web-cert`.

use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};

use mezzo_tests_harness::{binary, end_of, output};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::Secured;
use super::tab::{SESSION, Tab};
use crate::apps::wait;
use crate::images::succeeded;
use crate::security::access::Certificates;

/// A running `mezzo ui` with the certificate of `ops`.
struct Proxy {
    child: Child,
    links: Lines<BufReader<ChildStdout>>,
}

impl Proxy {
    fn start(cluster: &Secured, masters: &str) -> Proxy {
        let mut child = Command::new(binary("mezzo").unwrap())
            .args(["ui", "--master", masters])
            .args(cluster.certificates.flags_for("ops"))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let links = BufReader::new(child.stdout.take().unwrap()).lines();
        Proxy { child, links }
    }

    /// Reads the next link. Returns a tab that has not logged in, and the path that logs in.
    fn next_link(&mut self) -> (Tab, String) {
        let link = self.links.next().expect("a link should be printed").unwrap();
        let parts = link.strip_prefix("http://").and_then(|rest| rest.split_once("/ui/#"));
        let (address, ticket) = parts.expect(&link);
        (Tab::without_tls(address), format!("{SESSION}?{ticket}"))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn proxy_admits_one_browser_and_survives_its_master() {
    let mut cluster = Secured::start(3, &[]);
    let leader = cluster.leader();
    let masters = [0, 1, 2].map(|offset| cluster.masters.address((leader + offset) % 3));
    let mut proxy = Proxy::start(&cluster, &masters.join(","));
    let (stranger, login) = proxy.next_link();
    assert_eq!(stranger.curl("/ui/", &[]).status, 200);
    assert_eq!(stranger.curl(SESSION, &["-XPOST"]).status, 401);

    // A login link works only once.
    let ops = stranger.clone().log_in_at(&login, &[]);
    assert_eq!(ops.curl(SESSION, &[]).json()["principal"], "ops");
    assert_eq!(stranger.curl(&login, &["-XPOST"]).status, 401);

    // The session needs both the cookie and the key, and is valid only at the proxy.
    let mut without_key = ops.clone();
    let mut without_cookie = ops.clone();
    without_key.key = None;
    without_cookie.cookie.clear();
    let mut at_master = cluster.tab(leader);
    at_master.cookie.clone_from(&ops.cookie);
    at_master.key.clone_from(&ops.key);
    for thief in [stranger, without_key, without_cookie, at_master] {
        assert_eq!(thief.curl(SESSION, &[]).status, 401);
    }

    assert_eq!(ops.curl("/state", &[]).status, 404);
    assert_eq!(ops.curl(SESSION, &["-HHost: evil.example"]).status, 403);
    let refusal = ops.socket_from("http://127.0.0.1:31000").unwrap_err();
    assert!(refusal.contains("403"), "{refusal}");

    let socket = ops.socket();
    cluster.masters.signal_and_wait(leader, Signal::SIGKILL).unwrap();
    // Read until the socket closes.
    socket.for_each(drop);
    wait("a new leader", || (ops.curl(SESSION, &[]).status == 200).then_some(()));
    let mut socket = ops.socket();
    assert_eq!(socket.call("search", &json!({ "text": "x" }))["type"], "data");

    // Logging out closes the socket too.
    assert_eq!(ops.curl(SESSION, &["-XDELETE"]).status, 204);
    socket.for_each(drop);
    assert_eq!(ops.curl(SESSION, &[]).status, 401);

    // An open socket does not keep the proxy from exiting.
    let (tab, login) = proxy.next_link();
    let _open = tab.log_in_at(&login, &[]).socket();
    kill(Pid::from_raw(proxy.child.id().cast_signed()), Signal::SIGINT).unwrap();
    assert!(end_of(&mut proxy.child).unwrap().success());
}

#[test]
fn only_the_host_of_web_url_gets_the_reloaded_web_certificate() {
    let public = Certificates::new();
    let renewed = Certificates::new();
    let cert = format!("--web-cert={}", public.path("master.pem"));
    let key = format!("--web-key={}", public.path("master-key.pem"));
    let cluster = Secured::start(1, &["--web-url=https://localhost:8443", &cert, &key]);
    let link = succeeded(&cluster.mezzo(&["ui"]));
    let ticket = link.strip_prefix("https://localhost:8443/ui/#").expect(&link);

    let address = cluster.masters.address(0).replace("127.0.0.1", "localhost");
    let browser = |authority: &Certificates| Tab::new(&address, &authority.path("ca.pem"));
    let is_trusted =
        |authority| output(&mut browser(authority).command("/ui/")).unwrap().status.success();
    let ops = browser(&public).log_in_at(&format!("{SESSION}?{ticket}"), &[]);
    assert_eq!(ops.curl(SESSION, &[]).json()["principal"], "ops");
    assert!(!is_trusted(&cluster.certificates));

    let renew = |name| std::fs::copy(renewed.path(name), public.path(name)).unwrap();
    renew("master.pem");
    assert!(is_trusted(&public), "a certificate without its key should not be used");
    renew("master-key.pem");
    assert!(is_trusted(&renewed));
}
