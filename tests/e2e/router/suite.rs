//! The suite `router`: unmodified clients, a certificate authority, a load balancer, scanners for
//! TLS and HTTP/2, and floods.

mod acme;
mod compose;
mod floods;

use std::fs;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{eventually, http_request, installed, output};
use serde_json::Value;

use super::{Fixture, HOST, words};

/// Runs a program in the machine's directory. Returns its stdout and stderr, also after a failure.
fn run(fixture: &Fixture, program: impl AsRef<Path>, arguments: &str) -> Result<String> {
    let mut command = Command::new(program.as_ref());
    let output = output(command.args(words(arguments)).current_dir(fixture.machine.directory()))?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

#[test]
fn grpcurl_gets_messages_streams_and_status_with_and_without_tls() -> Result<()> {
    let installer = Path::new(env!("CARGO_MANIFEST_DIR")).join("apps/install_tools.sh");
    let tools = installed("grpc", &installer)?;
    Fixture::with(&[], |fixture| {
        fixture.machine.run(&words("app rm web --wait"))?;
        // The app's user may have no access to the target directory.
        let copy = fixture.machine.directory().join("grpc");
        ensure!(Command::new("cp").arg("-a").args([&tools, &copy]).status()?.success());
        let python = copy.join("bin/python").display().to_string();
        let route = format!("--route grpc://{HOST} --mem 256");
        fixture.create_app("api", &route, &python, include_str!("grpc_app.py"))?;

        for target in [
            format!("-cacert site.pem -authority {HOST} {}", fixture.machine.https_address()),
            format!("-plaintext -authority {HOST} {}", fixture.machine.router_address()),
        ] {
            // Each call begins with reflection, which is a stream in both directions.
            for (flags, method, expected) in [
                ("-d {}", "Check", "SERVING"),
                (r#"-d {"service":"other"}"#, "Check", "Code: NotFound"),
                ("-max-time 3", "Watch", "SERVING"),
            ] {
                let arguments = format!("{flags} {target} grpc.health.v1.Health/{method}");
                let printed = run(fixture, tools.join("bin/grpcurl"), &arguments)?;
                ensure!(printed.contains(expected), "{arguments}: {printed}");
            }
        }
        Ok(())
    })
}

#[test]
fn nghttp_gets_concurrent_responses_and_app_gets_joined_cookies() -> Result<()> {
    Fixture::with(&[], |fixture| {
        let address = fixture.machine.https_address();
        let arguments =
            format!("-m 50 -H :authority:{HOST} -H cookie:a=1 -H cookie:b=2 https://{address}/");
        let printed = run(fixture, "nghttp", &arguments)?;
        ensure!(printed.matches("cookie: a=1; b=2").count() == 50, "{printed}");
        Ok(())
    })
}

#[test]
fn h2spec_finds_no_violation_of_http2_or_hpack() -> Result<()> {
    let installer = Path::new(env!("CARGO_MANIFEST_DIR")).join("router/suite/h2spec/install.sh");
    let h2spec = installed("h2spec", &installer)?.join("h2spec");

    Fixture::with(&[], |fixture| {
        // h2spec has one flag for the site's name and its address.
        let hosts = fixture.machine.directory().join("h2spec-hosts");
        fs::write(&hosts, format!("{} {HOST}\n", fixture.machine.ip()))?;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]);
        command.args([hosts, h2spec]).args(["--tls", "--insecure", "--host", HOST]);

        let printed = String::from_utf8(output(&mut command)?.stdout)?;
        ensure!(printed.contains("146 tests, 146 passed"), "{printed}");
        Ok(())
    })
}

struct Balancer(Child);

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn app_behind_haproxy_sees_the_clients_scheme_and_address() -> Result<()> {
    Fixture::with(&[("MEZZO_ROUTER_TRUSTED_PROXIES", "127.0.0.2")], |fixture| {
        let directory = fixture.machine.directory();
        let router = fixture.machine.router_address();
        fs::write(directory.join("haproxy.cfg"), include_str!("haproxy.cfg"))?;
        let mut command = Command::new("haproxy");
        command.args(words("-db -f haproxy.cfg")).env("ROUTER", &router).current_dir(directory);
        let _balancer = Balancer(command.spawn()?);
        eventually("a passed health check", || {
            http_request("127.0.0.1:8404", "localhost", "GET", "/;csv", "").ok()?.body.find("L7OK")
        })?;

        let reply = fixture.site.request("127.0.0.1:8443", "GET", "/")?;
        for header in ["x-forwarded-proto: https", "x-forwarded-for: 127.0.0.1, 127.0.0.2"] {
            ensure!(reply.body.contains(header), "{reply:?}");
        }
        let forged = format!("-si --noproxy * -H Host:{HOST} -H X-Forwarded-Proto:https {router}");
        let printed = run(fixture, "curl", &forged)?;
        ensure!(printed.starts_with("HTTP/1.1 308"), "{printed}");
        Ok(())
    })
}

#[test]
fn testssl_finds_no_weak_protocol_or_cipher_and_no_vulnerability() -> Result<()> {
    Fixture::with(&[], |fixture| {
        let ip = fixture.machine.ip();
        let arguments = format!(
            "--protocols --standard --vulnerable --color 0 --warnings off --nodns none --jsonfile scan.json --ip {ip} {HOST}"
        );
        let printed = run(fixture, "testssl", &arguments)?;
        let scan = fs::read(fixture.machine.directory().join("scan.json"))?;
        let findings: Vec<Value> = serde_json::from_slice(&scan)?;

        for id in ["TLS1_2", "TLS1_3", "heartbleed"] {
            let is_fine = |finding: &Value| finding["id"] == id && finding["severity"] == "OK";
            ensure!(findings.iter().any(is_fine), "{id}: {printed}");
        }
        for finding in findings {
            let severity = finding["severity"].as_str();
            ensure!(matches!(severity, Some("OK" | "INFO" | "WARN")), "{finding}: {printed}");
        }
        Ok(())
    })
}
