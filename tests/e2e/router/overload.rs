//! The way of a router's refusals to the operator.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{http_request, retry};

use super::{Fixture, wait_for_admin, words};

const HUNG_HOST: &str = "hung.example.org";
const WARNING: &str = "refuses requests for /hung (role marathon): the app has used up its share";

#[test]
fn status_names_a_hung_app_for_as_long_as_its_requests_are_refused() -> Result<()> {
    // A trusted proxy has no share of its own, so one address can use up the app's share.
    let variables =
        [("MEZZO_ROUTER_MAX_CONNECTIONS", "16"), ("MEZZO_ROUTER_TRUSTED_PROXIES", "0.0.0.0/0")];
    Fixture::with(&variables, |fixture| {
        let machine = &fixture.machine;
        let router = machine.router_address();
        let status = || anyhow::Ok(String::from_utf8(machine.mezzo(&["status"])?.stdout)?);
        let create =
            format!("app create hung --route {HUNG_HOST} --health-tcp PORT0 --wait -- python3 -c");
        machine.run(&[&words(&create)[..], &[include_str!("app.py")]].concat())?;

        let mut visitors = Vec::new();
        for _ in 0..9 {
            let mut visitor = TcpStream::connect(&router)?;
            write!(visitor, "GET /download HTTP/1.1\r\nHost: {HUNG_HOST}\r\n\r\n")?;
            visitor.read_exact(&mut [0])?;
            visitors.push(visitor);
        }

        retry("the warning", || {
            ensure!(http_request(&router, HUNG_HOST, "GET", "/", "")?.status == 503);
            let status = status()?;
            ensure!(status.contains(WARNING), "{status}");
            Ok(())
        })?;
        assert!(machine.run(&["routes"])?.contains(WARNING));
        let metrics = wait_for_admin("/metrics/prometheus", "mezzo_router_overloads 1")?;
        assert!(!metrics.body.contains("mezzo_router_refused_requests_total 0"));
        assert_eq!(fixture.get("/")?.status, 200);

        drop(visitors);
        retry("the end of the warning", || {
            let status = status()?;
            ensure!(status.contains("1 of 1 connected\n") && !status.contains(WARNING), "{status}");
            Ok(())
        })
    })
}
