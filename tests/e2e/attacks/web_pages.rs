//! Attacks by web pages, carried out by a real Chromium: DNS rebinding, and requests that any site
//! can send.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use mezzo_tests_harness::{Cluster, Options, scaled_timeout};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::api::http::{HttpResponse, JSON, SCHEDULER, request, request_to};

/// The attack page. It reports the result of each attempt as JSON.
const PAGE: &str = include_str!("web_pages.html");
/// Timeout for the browser on a busy machine, in seconds.
const BROWSER_TIMEOUT_S: u64 = 120;

/// A received HTTP request: its request line and headers, and the connection from which its body
/// can be read.
struct HttpRequest {
    head: String,
    reader: BufReader<TcpStream>,
}

impl HttpRequest {
    fn read(stream: TcpStream) -> std::io::Result<Self> {
        let mut head = String::new();
        let mut reader = BufReader::new(stream);
        while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
        Ok(Self { head, reader })
    }

    fn body(&mut self) -> std::io::Result<String> {
        let lines = self.head.lines().filter_map(|line| line.split_once(": "));
        let length = lines.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
        let length = length.filter_map(|(_, value)| value.parse().ok()).next().unwrap_or(0);
        let mut body = vec![0; length];
        self.reader.read_exact(&mut body)?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Sends a response that any origin may read.
    fn respond(&mut self, content_type: &str, body: &str) -> std::io::Result<()> {
        let length = body.len();
        write!(
            self.reader.get_mut(),
            "HTTP/1.1 200 OK\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n\
             Access-Control-Allow-Origin: *\r\nConnection: close\r\n\r\n{body}"
        )
    }
}

/// Starts a server with one thread per connection. It runs until the test process exits.
fn listen(
    handler: impl Fn(HttpRequest) -> std::io::Result<()> + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let address = listener.local_addr().expect("the socket should have an address");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handler = handler.clone();
            // Ignore errors: a browser may close a connection at any time.
            std::thread::spawn(move || HttpRequest::read(stream).and_then(handler));
        }
    });
    address
}

/// Starts the attacker's site, which serves the page and proxies all other requests to `target`.
/// The browser sees page and daemon as one origin, as after DNS rebinding.
fn rebinding_site(page: String, target: String) -> SocketAddr {
    listen(move |mut http_request| {
        if http_request.head.starts_with("GET /page ") {
            return http_request.respond("text/html; charset=utf-8", &page);
        }

        let mut daemon = TcpStream::connect(&target)?;
        daemon.write_all(http_request.head.as_bytes())?;

        let mut daemon_reader = daemon.try_clone()?;
        let mut browser = http_request.reader.get_ref().try_clone()?;
        std::thread::spawn(move || std::io::copy(&mut daemon_reader, &mut browser));
        let copied = std::io::copy(&mut http_request.reader, &mut daemon);
        // Shutting down both halves also ends the thread that copies the other direction.
        daemon.shutdown(Shutdown::Both)?;
        copied.map(drop)
    })
}

/// A browser with a fresh profile. Dropping it ends all its processes.
struct Browser(Child);

impl Browser {
    fn open(url: &str, profile: &std::path::Path) -> Self {
        let child = Command::new("chromium")
            .args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run"])
            .args(["--disable-background-networking", "--disable-component-update"])
            // Tests run as root, and Chromium's sandbox does not support root.
            .args(["--disable-sync", "--no-sandbox"])
            .arg("--host-resolver-rules=MAP evil.example 127.0.0.1")
            .arg(format!("--user-data-dir={}", profile.display()))
            .arg(url)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        Self(child.expect("chromium should be installed"))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let group = Pid::from_raw(i32::try_from(self.0.id()).expect("the pid should fit in i32"));
        // The browser may have exited already.
        let _ = killpg(group, Signal::SIGKILL);
        let _ = self.0.wait();
    }
}

/// Opens `http://HOST:PORT/page` and returns the browser and the page's report.
fn visit(cluster: &Cluster, host: &str, victim: &str) -> (Browser, Value) {
    let (report_sender, reports) = mpsc::channel();
    let report_server = listen(move |mut http_request| {
        if http_request.head.starts_with("POST ") {
            // The receiver is gone if the test has ended.
            let _ = report_sender.send(http_request.body()?);
        }
        http_request.respond("text/plain", "readable")
    });

    let settings = json!({
        "own": format!("http://{report_server}"),
        "master": format!("http://{}", cluster.address()),
        "agent": format!("http://{}", cluster.agent_address()),
        "victim": victim,
        "marker": cluster.directory().join(host),
    });
    let page = PAGE.replace("SETTINGS", &settings.to_string());
    let site = rebinding_site(page, cluster.address().to_owned());

    let profile = cluster.directory().join(format!("browser-{host}"));
    let browser = Browser::open(&format!("http://{host}:{}/page", site.port()), &profile);
    let report = reports
        .recv_timeout(scaled_timeout(BROWSER_TIMEOUT_S))
        .expect("the page should send its report");
    (browser, serde_json::from_str(&report).expect("the JSON should parse"))
}

/// Subscribes the framework that the attack page tries to tear down. The framework suppresses
/// offers. Returns its event stream and its id.
fn subscribe_victim(cluster: &Cluster) -> (HttpResponse, String) {
    let subscribe = json!({ "type": "SUBSCRIBE", "subscribe": {
        "framework_info": { "user": "root", "name": "victim", "roles": ["*"],
            "capabilities": [{ "type": "MULTI_ROLE" }] },
        "suppressed_roles": ["*"] } });
    let body = subscribe.to_string();
    let mut stream = request(cluster, "POST", SCHEDULER, &[JSON], body.as_bytes());
    let event: Value = serde_json::from_slice(&stream.record()).expect("the JSON should parse");
    let id =
        event["subscribed"]["framework_id"]["value"].as_str().expect("the id should be a string");
    (stream, id.to_owned())
}

#[test]
fn web_pages_of_other_sites_cannot_control_a_cluster() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let (stream, victim) = subscribe_victim(&cluster);
    let get = |cluster: &Cluster, path: &str| {
        cluster.get(cluster.address(), path).expect("GET should succeed")
    };
    let paths = ["/maintenance/schedule", "/maintenance/status", "/quota", "/logging/toggle"];
    let before = paths.map(|path| get(&cluster, path));

    let (browser, report) = visit(&cluster, "evil.example", &victim);
    let assert_refused = |attempt: &str| {
        let text = report[attempt].as_str().unwrap_or_default();
        assert!(text.starts_with("403 'evil.example'"), "{attempt}: {report}");
        assert!(text.contains("--allowed-hosts=evil.example"), "{attempt}: {report}");
    };
    assert_refused("launch");
    assert_refused("state");
    assert_eq!(report["master_jsonp"], "not loaded", "{report}");
    assert_eq!(report["agent_jsonp"], "not loaded", "{report}");
    assert_eq!(report["own"], "readable", "the page should be able to read its own site: {report}");

    assert_eq!(
        paths.map(|path| get(&cluster, path)),
        before,
        "the page should not have changed the cluster"
    );
    let frameworks = get(&cluster, "/frameworks");
    let frameworks: Value = serde_json::from_str(&frameworks).expect("the JSON should parse");
    assert_eq!(
        frameworks["frameworks"][0]["id"], victim,
        "the page should not have torn down the framework: {frameworks}"
    );
    assert!(
        !cluster.directory().join("evil.example").exists(),
        "the attacker's page launched a task"
    );
    drop(browser);

    // Control case: the same attack page succeeds under an allowed host name. This shows that the
    // check of the `Host` header stopped the attack above.
    drop(stream);
    let (browser, report) = visit(&cluster, "localhost", "none");
    assert_eq!(
        (&report["launch"], &report["state"]),
        (&json!("TASK_STARTING"), &json!("200")),
        "{report}"
    );
    assert_eq!(report["master_jsonp"], "not loaded", "{report}");

    cluster
        .wait("the page's task to run", |cluster| {
            cluster.directory().join("localhost").exists().then_some(())
        })
        .expect("the page should launch the task");
    assert_eq!(
        paths.map(|path| get(&cluster, path)),
        before,
        "the cross-site requests should have had no effect"
    );
    drop(browser);
}

#[test]
fn daemons_reject_unknown_host_header() {
    let options = Options {
        master_flags: vec!["--hostname=m1.example".to_owned(), "--jsonp".to_owned()],
        agent_flags: vec!["--allowed-hosts=a1.example,a2.example".to_owned()],
        ..Options::default()
    };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let master = cluster.address();
    let agent = cluster.agent_address();

    for (address, host, code) in [
        (master, "m1.example:5050", 200),
        (master, "evil.example", 403),
        (agent, "a2.example", 200),
        (agent, "m1.example", 403),
    ] {
        for path in ["/health", "/state", "/nowhere", "/grpc.health.v1.Health/Check"] {
            let mut stream = TcpStream::connect(address).expect("connect should succeed");
            let request =
                format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).expect("the bytes should be sent");

            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).expect("a status line should arrive");
            let is_refused = line.contains(" 403 ");
            assert_eq!(is_refused, code == 403, "{host} {path}: {line}");
        }

        // `request_to` already sends `Host`, so this request has a duplicate header.
        assert_eq!(request_to(address, "GET", "/health", &[("Host", host)], b"").code, 400);
    }

    let script = cluster.get(master, "/version?jsonp=show").expect("GET should succeed");
    assert!(script.starts_with("show({"), "{script}");
    let response = request_to(agent, "GET", "/version?jsonp=show", &[JSON], b"");
    assert_eq!(response.code, 403);
    assert!(response.body().contains("--jsonp"));

    // The CLI uses HTTP/2. An allowed host name must be accepted over that protocol too.
    let (_, port) = master.rsplit_once(':').expect("the address should have a port");
    let by_name =
        cluster.mezzo(&["--master", &format!("localhost:{port}"), "ps"]).expect("mezzo should run");
    assert!(by_name.status.success(), "{by_name:?}");
}
