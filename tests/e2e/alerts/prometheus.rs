//! Prometheus watches a joined cluster, set up as in `docs/operate/monitoring.md`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Visitors, retry};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::apps::prometheus::Prometheus;

const HOST: &str = "shop.example.org";

/// Fills nine tenths of its volume, and accepts connections.
const DATABASE: &str = "head -c 29M /dev/zero > data/rows; exec busybox httpd -f -p 5432";

/// Answers with 500 while the database on the machine `$DB` refuses connections.
const SITE: &str = r#"exec python3 -c '
import http.server, os, socket
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with socket.socket() as database:
            failed = database.connect_ex((os.environ["DB"], 5432))
        self.send_response_only(500 if failed else 200)
        self.end_headers()
http.server.ThreadingHTTPServer(("", int(os.environ["PORT0"])), Page).serve_forever()
'"#;

fn run_script(user: &Machine, command: &str, script: &str) -> Result<String> {
    user.run(&Vec::from_iter(command.split(' ').chain(["--", "sh", "-c", script])))
}

/// Deploys the database and the site on their own agents, and lets a job and a task fail.
fn deploy(developer: &Machine, db_agent: &Machine, web_agent: &Machine) -> Result<()> {
    let on = |agent: &Machine| format!("--constraint hostname:IS:{} --wait", agent.ip());
    let db = format!("app create db --persistent-volume data:32M {}", on(db_agent));
    run_script(developer, &db, DATABASE)?;
    let web = format!("app create web --route {HOST} -e DB={} {}", db_agent.ip(), on(web_agent));
    run_script(developer, &web, SITE)?;

    run_script(developer, "job create dump --retries 0", "false")?;
    developer.error_of(&["run", "--", "false"]).map(drop)
}

/// Waits until exactly the `expected` alerts fire, and returns them by name.
fn wait_for_alerts(prometheus: &Prometheus, expected: &[&str]) -> Result<BTreeMap<String, Value>> {
    retry(&format!("the alerts {expected:?}"), || {
        let data = prometheus.get("alerts")?;
        let mut firing = BTreeMap::new();
        for alert in data["alerts"].as_array().context("the answer has no alerts")? {
            if let Some(name) = alert["labels"]["alertname"].as_str()
                && alert["state"] == "firing"
            {
                firing.insert(name.to_owned(), alert.clone());
            }
        }
        ensure!(firing.keys().eq(expected), "{data}");
        Ok(firing)
    })
}

#[test]
fn discovers_all_daemons_and_reports_a_drained_database() -> Result<()> {
    let mut cluster = JoinedCluster::init_with(&[], &[("MEZZO_ROUTER_ADMIN_IP", "0.0.0.0")])?;
    let second = cluster.add_master()?;
    let mut db_agent = cluster.add_agent()?;
    let web_agent = cluster.add_agent()?;
    let developer = cluster.add_user("ann", &["--role", "shop"])?;
    let monitor = cluster.machine()?;
    let admin = &cluster.first;
    let master_at = |ip| if ip == admin.ip() { admin } else { &second };
    let follower = if admin.leading_master()? == admin.ip() { &second } else { admin };

    let files = format!("--cert-dir={}/mezzo", monitor.directory().display());
    admin.run(&["logins", "create", "prometheus", "--permissions=viewer", "--ttl=365d", &files])?;
    deploy(&developer, &db_agent, &web_agent)?;
    // The admin port of this router is on loopback, as by default.
    let _visitors = Visitors::start(&developer, vec![second.router_address()], HOST, "/")?;

    monitor.host().run(|| {
        let edit = |config: &str| config.replace("10.0.0.1", &follower.ip().to_string());
        let prometheus = Prometheus::start(monitor.directory(), edit)?;
        // Each kind of daemon has two targets, except for the routers.
        prometheus.wait_for("count(up) == 9 and sum(up) == 9")?;
        prometheus.check_dashboard()?;
        prometheus.wait_for(r#"absent(ALERTS{alertname=~"MezzoAppDown|MezzoRouteErrors"})"#)?;

        admin.run(&["drain", &db_agent.ip().to_string(), "--allow-downtime"])?;
        let names = ["MezzoAppDown", "MezzoJobFailed", "MezzoRouteErrors", "MezzoVolumeFull"];
        let summaries = [
            "/shop/db has no ready instance. Run: mezzo app explain /shop/db",
            "/shop/dump failed. Run: mezzo job logs /shop/dump",
            "shop.example.org fail. Run: mezzo app logs /shop/web",
            "A volume of /shop/db is 9",
        ];
        let before = wait_for_alerts(&prometheus, &names)?;
        for (alert, summary) in before.values().zip(summaries) {
            assert!(alert["annotations"]["summary"].to_string().contains(summary), "{alert}");
        }

        // A failover resets the counters, but no alert.
        master_at(admin.leading_scheduler()?).restart_daemon("app-scheduler", Signal::SIGKILL)?;
        prometheus.wait_for(r#"mezzo_marathon_app_task_failures_total{app="/shop/dump"} == 0"#)?;
        developer.run(&["job", "rm", "dump"])?;
        let names = ["MezzoAppDown", "MezzoRouteErrors", "MezzoVolumeFull"];
        for (name, alert) in wait_for_alerts(&prometheus, &names)? {
            assert_eq!(alert["activeAt"], before[&name]["activeAt"], "{name}");
        }

        // The lost agent stays a target through several discoveries.
        db_agent.power_off()?;
        let lost = format!(r#"max_over_time(up{{instance="{}:5051"}}[30s]) == 0"#, db_agent.ip());
        prometheus.wait_for(&format!("{lost} and up")).map(drop)
    })
}
