//! The system calls of a router.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};

use anyhow::{Context, Result, ensure};
use mezzo_tests_budgets::{Floor, Operation};
use mezzo_tests_harness::tracepoints::Tracefs;
use mezzo_tests_harness::{HttpsSite, JoinedCluster, retry};

use crate::costs::{calls, words};

const HOST: &str = "shop.test";
const REQUESTS: u64 = 100;

/// Keeps its connections open, and sends each response in one piece, so that one read gets it.
const SERVER: &str = r"
import os, socketserver

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if line == b'\r\n':
                self.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n\0')

socketserver.ThreadingTCPServer(('', int(os.environ['PORT0'])), Handler).serve_forever()
";

#[test]
fn https_request_keeps_its_budget() -> Result<()> {
    let cluster = JoinedCluster::init(&["--agent"])?;
    let machine = &cluster.first;
    let site = HttpsSite::generate(HOST)?;
    machine.run_with_input(&words("secret set site"), site.pem())?;
    retry("the app scheduler", || machine.run(&words("app ls")))?;
    let create = format!(
        "app create web --user nobody --route https://{HOST} --certificate site \
         --health-tcp PORT0 --wait -- /usr/bin/python3 -c"
    );
    machine.run(&[words(&create), vec![SERVER]].concat())?;

    let address = machine.https_address();
    retry("the route", || {
        let reply = machine.host().run(|| site.request(&address, "GET", "/"))?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(())
    })?;

    let tracefs = Tracefs::mount()?;
    let router = machine.pid("router").context("the router is not running")?;
    let counter = tracefs.trace_system_calls(&children(router.as_raw())?)?;
    let run = || {
        machine.host().run(|| send_requests(site.connect(&address)?))?;
        let counts = calls::with_transfers(&counter.take_system_calls()?);
        // The division also drops the calls of the handshake.
        Ok(calls::divide(&counts, REQUESTS))
    };

    let mut floor = Floor::default();
    Operation::of_daemons("https_request")?.check(|| Ok(calls::summary(&floor.measure(run)?)))
}

/// Returns the children of a process. A router's child serves the requests.
fn children(pid: i32) -> Result<Vec<i32>> {
    let parent = format!("PPid:\t{pid}\n");
    let mut children = Vec::new();
    for entry in fs::read_dir("/proc")?.flatten() {
        let Ok(child) = entry.file_name().to_string_lossy().parse() else { continue };
        if fs::read_to_string(entry.path().join("status")).is_ok_and(|text| text.contains(&parent))
        {
            children.push(child);
        }
    }
    Ok(children)
}

fn send_requests(connection: impl Read + Write) -> Result<()> {
    let request = format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n");
    let mut connection = BufReader::new(connection);
    for _ in 0..REQUESTS {
        connection.get_mut().write_all(request.as_bytes())?;
        let mut response = Vec::new();
        connection.read_until(0, &mut response)?;
        ensure!(response.starts_with(b"HTTP/1.1 200"), "{}", response.escape_ascii());
    }
    Ok(())
}
