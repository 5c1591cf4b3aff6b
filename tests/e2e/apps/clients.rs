//! Unmodified clients of Marathon.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use mezzo_tests_harness::{Options, http_request, installed, output, python, reserve_port};
use serde_json::{Value, json};

use super::{Fixture, WEB_SERVER, routed, wait, web_server, with};
use crate::images::succeeded;

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("apps").join(name)
}

/// A server from `install_tools.sh`. Dropping it kills the process.
pub(super) struct Tool {
    child: Child,
    pub(super) address: String,
    _reservation: tokio::net::TcpSocket,
}

impl Tool {
    /// `listen_flag` gets a free address as its value.
    pub(super) fn start(name: &str, directory: &Path, listen_flag: &str, flags: &[&str]) -> Tool {
        Tool::start_from("marathon-tools", name, directory, listen_flag, flags)
    }

    fn start_from(
        set: &str,
        name: &str,
        directory: &Path,
        listen_flag: &str,
        flags: &[&str],
    ) -> Tool {
        let tools =
            installed(set, &file("install_tools.sh")).expect("the tools should be installed");
        let reservation = reserve_port().expect("a port should be free");
        let address = reservation.local_addr().expect("the port should be bound").to_string();
        let mut command = Command::new(tools.join("bin").join(name));
        command.current_dir(directory).arg(format!("{listen_flag}={address}")).args(flags);
        Tool {
            child: command.spawn().expect("the tool should start"),
            address,
            _reservation: reservation,
        }
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn python_client_manages_apps() {
    let python = python("marathon-client", &file("install_python.sh"))
        .expect("the client should be installed");
    let fixture = Fixture::start();
    let url = format!("http://{}", fixture.marathon.address());
    succeeded(
        &output(Command::new(python).arg(file("client.py")).arg(url)).expect("Python should run"),
    );
}

#[test]
fn traefik_2_follows_the_events_of_marathons_api() {
    let fixture = Fixture::start();
    let labels = json!({ "traefik.enable": "true", "traefik.http.routers.web.rule": "Host(`web.example.org`)" });
    let endpoint = format!("--providers.marathon.endpoint=http://{}", fixture.marathon.address());
    let flags = [
        &endpoint,
        "--providers.marathon.exposedByDefault=false",
        "--providers.marathon.respectReadinessChecks=true",
        "--providers.providersThrottleDuration=100ms",
    ];
    let traefik =
        Tool::start("traefik", fixture.cluster.directory(), "--entrypoints.web.address", &flags);

    // Traefik does not poll, so it learns of the second version only from events.
    for text in ["one", "two"] {
        fixture.deploy(&with(web_server("/web", 1, text), json!({ "labels": labels })));
        wait("Traefik to route to the app", || {
            routed(&traefik.address, "web.example.org").filter(|body| body == text)
        });
    }
}

#[test]
fn traefik_3_serves_the_routes_of_apps() {
    let fixture = Fixture::start_with(Options::default(), &["--no-router"]);
    let reservation = reserve_port().expect("a port should be free");
    let tcp = reservation.local_addr().expect("the port should be bound");
    fixture.mezzo(&["cluster", "router", "--tcp-ports", &tcp.port().to_string()]);

    let of_web = json!(["web.test", "https://safe.test", format!("tcp://:{}", tcp.port())]);
    let of_api = json!([{ "host": "web.test", "path": "/api", "timeout": "5m" }]);
    for (name, routes) in [("web", of_web), ("api", of_api)] {
        let cmd = format!("ln -s . api; ln -s . apis; {WEB_SERVER}");
        let fields = json!({ "cmd": cmd, "mezzo": { "routes": routes } });
        fixture.deploy(&with(web_server(name, 1, name), fields));
    }

    let flags = [
        &format!(
            "--providers.http.endpoint=http://{}/mezzo/v1/traefik",
            fixture.marathon.address()
        ),
        &format!("--entrypoints.tcp-{}.address={tcp}", tcp.port()),
        "--entrypoints.websecure.address=127.0.0.1:0",
        "--providers.http.pollInterval=100ms",
        "--providers.providersThrottleDuration=0s",
    ];
    let directory = fixture.cluster.directory();
    let traefik =
        Tool::start_from("traefik3", "traefik", directory, "--entrypoints.web.address", &flags);
    wait("the HTTP route", || routed(&traefik.address, "web.test"));
    wait("the TCP route", || routed(&tcp.to_string(), "any"));

    let request = |host: &str, path: &str| {
        http_request(&traefik.address, host, "GET", path, "").expect("Traefik should respond")
    };
    assert_eq!(request("web.test", "/api/").body, "api");
    assert_eq!(request("web.test", "/apis/").body, "web");
    assert_eq!(request("safe.test", "/").header("location"), Some("https://safe.test/"));

    fixture.expect(200, "PUT", "/v2/groups", &json!({ "apps": [] }));
    wait("the end of the last route", || (request("web.test", "/").status == 404).then_some(()));
}

#[test]
fn prometheus_discovers_instances_and_scrapes_scheduler() {
    let fixture = Fixture::start();
    fixture.deploy(&web_server("/web", 2, "visitors 21\n"));

    let scheduler = fixture.marathon.address();
    let directory = fixture.cluster.directory();
    let config = json!({
        "global": { "scrape_interval": "1s" },
        "scrape_configs": [{
            "job_name": "apps",
            "metrics_path": "/",
            "marathon_sd_configs": [{ "servers": [format!("http://{scheduler}")] }],
            "relabel_configs": [{ "source_labels": ["__meta_marathon_app"], "target_label": "app" }],
        }, {
            "job_name": "scheduler",
            "metrics_path": "/metrics/prometheus",
            "static_configs": [{ "targets": [scheduler] }],
        }],
    });
    std::fs::write(directory.join("prometheus.yml"), config.to_string())
        .expect("the write should succeed");
    let prometheus = Tool::start("prometheus", directory, "--web.listen-address", &[]);

    for (query, expected) in [
        ("sum(visitors%7Bapp='/web'%7D)", "42"),
        ("mezzo_marathon_instances_ready", "2"),
        ("mezzo_marathon_deployments_succeeded_total", "1"),
    ] {
        wait(query, || {
            let reply = http_request(
                &prometheus.address,
                "localhost",
                "GET",
                &format!("/api/v1/query?query={query}"),
                "",
            )
            .ok()?;
            (reply.json()["data"]["result"][0]["value"][1] == expected).then_some(())
        });
    }

    // The exported metrics match the catalogs.
    let metrics = fixture.expect(200, "GET", "/metrics/prometheus", &Value::Null).body;
    let exported = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let catalog = include_str!("../../../frameworks/apps/src/catalog.tsv");
    let of_router = include_str!("../../../router/daemon/src/catalog.tsv");
    for row in catalog.lines() {
        // A family with labels exists only while it has a subject, such as a job.
        if let [name, kind, _, "-", condition, ..] = Vec::from_iter(row.split('\t'))[..] {
            let is_exported = metrics.contains(&format!("# TYPE {name} {kind}"));
            let needs_backup = condition.starts_with("After the first");
            assert_eq!(is_exported, !needs_backup, "{name} has the condition {condition:?}");
        }
    }
    for family in exported {
        let row = family.replace(' ', "\t");
        assert!(catalog.contains(&row) || of_router.contains(&row), "no catalog has {family}");
    }
}
