//! Requests and calls by name, while a machine answers but its agent does not.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Site, SiteOptions, Visitors, eventually, http_request, retry};

const TWO_AGENTS: SiteOptions = SiteOptions { masters: 1, agents: 2, environment: &[] };

/// Answers `/` with the agent's address, and `/NAME` with the answer of the app `NAME`.
const SERVER: &str = "
import http.server, os, urllib.request
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = 200, os.environ['HOST'].encode()
        try:
            if self.path != '/':
                body = urllib.request.urlopen('http:/' + self.path + ':8000', timeout=2).read()
        except OSError as error:
            status, body = 500, str(error).encode()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)
http.server.ThreadingHTTPServer.request_queue_size = 1024
http.server.ThreadingHTTPServer(('', 8000), Handler).serve_forever()
";

/// Creates `api` on both agents, and `web` on the first agent.
fn deploy(site: &Site) -> Result<()> {
    let pinned = format!("--constraint hostname:IS:{}", site.agents[0]);
    for (name, flags) in [("api", "--instances 2 --constraint hostname:UNIQUE"), ("web", &pinned)] {
        let command = format!(
            "app create {name} {flags} --network cluster --cpus 0.3 -p 8000 --route {name}.test \
             --health-tcp 8000 --min-healthy-time 0s --wait -- python3 -c"
        );
        site.laptop.run(&Vec::from_iter(command.split(' ').chain([SERVER])))?;
    }
    Ok(())
}

fn visit(site: &Site, host: &'static str, path: &'static str) -> Result<Visitors> {
    Visitors::start(&site.laptop, vec![site.machine(site.masters[0]).router_address()], host, path)
}

fn wait_for_suspect_daemon(site: &Site) -> Result<()> {
    retry("a suspect whose machine answers", || {
        let agents = site.run("agents")?;
        ensure!(agents.contains("suspect (daemon)"), "{agents}");
        Ok(())
    })
}

fn wait_for_answer_of(agent: Ipv4Addr, visitors: &Visitors) -> Result<()> {
    let now = Instant::now();
    eventually(&format!("an answer from {agent}"), || {
        visitors.since(now).iter().any(|visit| visit.text == agent.to_string()).then_some(())
    })
}

/// Fails unless `agent` has answered all requests that started after `time`.
fn check_served_by(agent: Ipv4Addr, visitors: &Visitors, time: Instant) -> Result<()> {
    // Waits for the open requests.
    visitors.failures()?;
    for visit in visitors.since(time).iter().filter(|visit| visit.started > time) {
        ensure!(visit.text == agent.to_string(), "{:?} late: {visit:?}", visit.started - time);
    }
    Ok(())
}

#[test]
fn frozen_machine_loses_its_traffic_within_6_seconds_until_it_thaws() -> Result<()> {
    Site::with(TWO_AGENTS, |site| {
        deploy(site)?;
        let originals = site.inits();
        let requests = visit(site, "api.test", "/")?;
        let calls = visit(site, "web.test", "/api")?;

        site.machine(site.agents[1]).freeze();
        let deadline = Instant::now() + Duration::from_secs(6);
        wait_for_suspect_daemon(site)?;
        check_served_by(site.agents[0], &calls, deadline)?;
        requests.check_no_failure()?;

        site.machine(site.agents[1]).thaw();
        wait_for_answer_of(site.agents[1], &requests)?;
        wait_for_answer_of(site.agents[1], &calls)?;
        ensure!(site.inits() == originals, "instances were replaced");
        Ok(())
    })
}

#[test]
fn boot_without_the_agent_brings_no_instance_back() -> Result<()> {
    Site::with(TWO_AGENTS, |site| {
        deploy(site)?;
        let lost = site.agents[1];
        site.machine_mut(lost).power_off()?;
        eventually("a suspect", || site.run("agents").ok()?.contains("suspect").then_some(()))?;

        let calls = visit(site, "web.test", "/api")?;
        site.machine(lost).reconnect()?;
        wait_for_suspect_daemon(site)?;
        calls.check_no_failure()
    })
}

#[test]
fn instances_of_a_stopped_agent_resolve_names_and_are_the_last_resort() -> Result<()> {
    Site::with(TWO_AGENTS, |site| {
        deploy(site)?;
        let stopped = site.agents[0];
        let requests = visit(site, "api.test", "/")?;
        let calls = visit(site, "web.test", "/api")?;

        site.machine_mut(stopped).stop()?;
        wait_for_suspect_daemon(site)?;
        calls.check_no_failure()?;
        check_served_by(site.agents[1], &requests, Instant::now())?;

        site.machine_mut(stopped).start_again()?;
        wait_for_answer_of(stopped, &requests)?;
        requests.check_no_failure()?;
        calls.check_no_failure()
    })
}

#[test]
fn status_names_the_ports_that_routers_cannot_reach() -> Result<()> {
    Site::with(SiteOptions { agents: 1, ..TWO_AGENTS }, |site| {
        site.deploy(Site::SERVER)?;
        let agent = site.agents[0];
        site.machine(agent).drop_incoming(&["tcp dport 31000-32000"])?;

        let router = site.machine(site.masters[0]).router_address();
        let request = || http_request(&router, "site.example.org", "GET", "/", "");
        let page = site.laptop.host().run(request)?.body;
        ensure!(page.contains("the router could not connect"), "{page}");

        retry("the broken path", || {
            let output = site.laptop.mezzo(&["status"])?;
            let report = String::from_utf8(output.stdout)?;
            ensure!(report.contains(&format!("at {agent}, TCP port 3")), "{report}");
            ensure!(report.contains("allow TCP") && output.status.code() == Some(1), "{report}");
            Ok(())
        })?;

        site.drop_incoming(&[])?;
        retry("a good status", || site.run("status").map(drop))
    })
}

#[test]
fn routers_serve_over_a_path_that_loses_full_sized_packets() -> Result<()> {
    Site::with(SiteOptions { agents: 1, ..TWO_AGENTS }, |site| {
        let agent = site.agents[0];
        // Otherwise, a virtual link passes many segments as one packet.
        site.machine(agent).host().shell("ip link set wire gso_max_segs 1")?;
        let full_sized = format!("ip saddr {agent} tcp sport 31000-32000 meta length > 1280");
        site.machine(site.masters[0]).drop_incoming(&[&full_sized])?;

        site.deploy(&format!("seq 10000 > large.txt; {}", Site::SERVER))?;
        visit(site, "site.example.org", "/large.txt")?.check_no_failure()
    })
}
