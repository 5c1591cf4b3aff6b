//! Starts the proxies and their backend. All ports are free, because the benchmark has its own
//! network namespace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use mezzo_tests_harness::{HttpsSite, binary};
use serde_json::json;

use super::load::{Scheme, request_once};
use crate::rivals::daemon::Daemon;

/// The route's host. `wrk` takes the TLS server name from its URL, so the name must resolve.
pub const HOST: &str = "localhost";
const BACKEND_PORT: u16 = 9000;

/// A running proxy or backend.
pub struct Server {
    pub name: String,
    pub daemon: Daemon,
    /// The port for HTTP. HTTPS uses the next port.
    pub port: u16,
    pub site: HttpsSite,
}

/// Starts servers on consecutive ports, all with the same certificate.
pub struct Servers {
    install_dir: PathBuf,
    site: HttpsSite,
    backend: String,
    last_port: u16,
}

impl Servers {
    pub fn new(install_dir: PathBuf) -> Result<Servers> {
        let site = HttpsSite::generate(HOST)?;
        let backend = format!("127.0.0.1:{BACKEND_PORT}");
        Ok(Servers { install_dir, site, backend, last_port: BACKEND_PORT })
    }

    /// Returns the command for a program below the rivals' directory.
    pub fn command(&self, program: &str) -> Command {
        Command::new(self.install_dir.join(program))
    }

    pub fn start_backend(&self) -> Result<Server> {
        self.start_nginx_with(BACKEND_PORT, "return 200 ok")
    }

    pub fn start_nginx(&mut self) -> Result<Server> {
        let port = self.next_port();
        self.start_nginx_with(port, "proxy_pass http://app")
    }

    pub fn start_traefik(&mut self) -> Result<Server> {
        let port = self.next_port();
        let rule = format!("Host(`{HOST}`)");
        let backend = json!({"url": format!("http://{}", self.backend)});
        let config = json!({
            "http": {
                "routers": {
                    "plain": {"rule": rule, "service": "app"},
                    "secure": {"rule": rule, "service": "app", "tls": {}},
                },
                "services": {"app": {"loadBalancer": {"servers": [backend]}}},
            },
            "tls": {"certificates": [{"certFile": "site.pem", "keyFile": "site.pem"}]},
        });

        let mut command = self.command("bin/traefik");
        command.args(["--global.checknewversion=false", "--providers.file.filename=routes.yaml"]);
        command.arg(format!("--entrypoints.plain.address=127.0.0.1:{port}"));
        command.arg(format!("--entrypoints.secure.address=127.0.0.1:{}", port + 1));
        self.start("Traefik", port, &command, "routes.yaml", &format!("{config:#}"))
    }

    /// Starts `mezzo router` from stored routes, without a scheduler. Each route has its own
    /// backend.
    pub fn start_mezzo(&mut self, routes: usize) -> Result<Server> {
        self.start_program(&binary("mezzo")?, routes)
    }

    /// Like [`Self::start_mezzo`], but `program` is the absolute path of the build of `mezzo`.
    pub fn start_program(&mut self, program: &Path, routes: usize) -> Result<Server> {
        let port = self.next_port();
        let app = |host: &str, backend: &str| {
            let rule = json!({"host": host, "path": "", "protocol": "http", "backends": [backend]});
            json!({"rules": [rule]})
        };
        let mut stored = json!({
            "apps": {"/web": app(HOST, &self.backend)},
            "certificates": {"certificates": {"site": self.site.pem()}, "hosts": {HOST: "site"}},
        });
        for index in 1..routes {
            let other = app(&format!("app{index}.test"), &format!("127.0.0.2:{index}"));
            stored["apps"][format!("/app{index}")] = other;
        }

        let mut command = Command::new(program);
        command.args(["router", "--ip=127.0.0.1", "--admin-port=0", "--work-dir=."]);
        // Without a scheduler, the router would soon probe all backends each second.
        command.args(["--master=127.0.0.1:1", "--stale-after=52weeks"]);
        command.arg(format!("--http-port={port}"));
        command.arg(format!("--https-port={}", port + 1));
        let name =
            if routes == 1 { "Mezzo".to_owned() } else { format!("Mezzo with {routes} routes") };
        self.start(&name, port, &command, "routes.json", &stored.to_string())
    }

    fn next_port(&mut self) -> u16 {
        self.last_port += 2;
        self.last_port
    }

    fn start_nginx_with(&self, port: u16, action: &str) -> Result<Server> {
        let config = include_str!("nginx.conf")
            .replace("@BACKEND@", &self.backend)
            .replace("@HTTP_PORT@", &port.to_string())
            .replace("@HTTPS_PORT@", &(port + 1).to_string())
            .replace("@ACTION@", action);
        let mut command = self.command("sbin/nginx");
        command.args(["-p", ".", "-c", "nginx.conf", "-e", "stderr"]);
        self.start("nginx", port, &command, "nginx.conf", &config)
    }

    /// Starts `command` beside its configuration `file`, and waits until the server answers on both
    /// ports.
    fn start(
        &self,
        name: &str,
        port: u16,
        command: &Command,
        file: &str,
        config: &str,
    ) -> Result<Server> {
        let directory = Daemon::directory()?;
        fs::write(directory.path().join("site.pem"), self.site.pem())?;
        fs::write(directory.path().join(file), config)?;
        let daemon = Daemon::start(command, directory)?;
        let server = Server { name: name.to_owned(), daemon, port, site: self.site.clone() };
        for scheme in [Scheme::Http, Scheme::Https] {
            server.daemon.until_ready(|| request_once(&server, scheme))?;
        }
        Ok(server)
    }
}
