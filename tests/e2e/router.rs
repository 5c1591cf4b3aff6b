//! `mezzo router` on a machine that `mezzo cluster init` has set up.

mod overload;
mod restarts;
mod sleep;
mod suite;

use std::fs;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{HttpsSite, JoinedCluster, Machine, Reply, http_request, retry};

const HOST: &str = "web.example.org";
const TCP_PORT: u16 = 10001;

/// A machine with all daemons. Its app `web` is `router/app.py`, with a route for HTTPS and a route
/// for TCP.
struct Fixture {
    machine: Machine,
    site: HttpsSite,
}

impl Fixture {
    /// Runs `test` in the machine's network namespace. The daemons get these environment
    /// `variables`.
    fn with(
        variables: &[(&str, &str)],
        test: impl FnOnce(&Fixture) -> Result<()> + Send,
    ) -> Result<()> {
        let machine = JoinedCluster::init_with(&["--agent"], variables)?.first;
        let site = HttpsSite::generate(HOST)?;
        fs::write(machine.directory().join("site.pem"), site.pem())?;
        machine.run_with_input(&words("secret set site --role marathon"), site.pem())?;
        machine.run(&words(&format!("cluster router --tcp-ports {TCP_PORT}")))?;
        let fixture = Fixture { machine, site };
        let routes = format!("--route https://{HOST} --route tcp://:{TCP_PORT}");
        fixture.create_app("web", &routes, "python3", include_str!("router/app.py"))?;
        let outcome = fixture.machine.host().run(|| test(&fixture));
        outcome.inspect_err(|_| eprintln!("{}", fixture.machine.log()))
    }

    fn create_app(&self, name: &str, routes: &str, python: &str, script: &str) -> Result<()> {
        let command =
            format!("app create {name} {routes} --certificate site --health-tcp PORT0 --wait --");
        self.machine.run(&[&words(&command)[..], &[python, "-c", script]].concat()).map(drop)
    }

    fn get(&self, path: &str) -> Result<Reply> {
        self.site.request(&self.machine.https_address(), "GET", path)
    }

    fn tcp_address(&self) -> String {
        format!("{}:{TCP_PORT}", self.machine.ip())
    }
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// Waits until the admin port's response to `path` contains `text`.
fn wait_for_admin(path: &str, text: &str) -> Result<Reply> {
    retry(text, || {
        let reply = http_request("127.0.0.1:8089", "localhost", "GET", path, "")?;
        ensure!(reply.body.contains(text), "{reply:?}");
        Ok(reply)
    })
}
