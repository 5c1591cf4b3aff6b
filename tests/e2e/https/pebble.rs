//! Let's Encrypt's test authority and its DNS server, on a machine of their own. Pebble really
//! validates each host.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, output, retry};
use serde_json::{Value, json};

use super::words;

/// Dropping the value kills both servers.
pub struct Pebble {
    /// The arguments of `mezzo` that turn ACME on. The last argument names the CA file.
    pub command: String,
    machine: Machine,
    servers: Vec<Child>,
}

impl Pebble {
    /// Starts an authority whose certificates are valid for `lifetime_seconds`.
    pub fn start(machine: Machine, lifetime_seconds: u32) -> Result<Pebble> {
        let ip = machine.ip();
        let directory = machine.directory();
        let server = rcgen::generate_simple_self_signed([ip.to_string()])?;
        fs::write(directory.join("server.pem"), server.cert.pem())?;
        fs::write(directory.join("key.pem"), server.signing_key.serialize_pem())?;

        let config = json!({
            "listenAddress": ":14000",
            "managementListenAddress": ":15000",
            "certificate": "server.pem",
            "privateKey": "key.pem",
            "httpPort": 80,
            "certificateValidityPeriod": lifetime_seconds,
        });
        fs::write(directory.join("config.json"), json!({ "pebble": config }).to_string())?;

        let command = format!(
            "cluster acme --email ops@example.org --agree-tos --domains example.org \
             --directory https://{ip}:14000/dir --directory-ca={}/server.pem",
            directory.display()
        );
        let mut pebble = Pebble { command, machine, servers: Vec::new() };
        pebble.spawn("pebble-challtestsrv", "-defaultIPv6= -http01= -https01= -tlsalpn01=")?;
        pebble.spawn("pebble", "-config config.json -dnsserver 127.0.0.1:8053")?;
        retry("Pebble", || {
            pebble.curl("--insecure --output root.pem https://127.0.0.1:15000/roots/0")
        })?;
        Ok(pebble)
    }

    /// Returns the URL of the ACME directory.
    pub fn directory_url(&self) -> String {
        format!("https://{}:14000/dir", self.machine.ip())
    }

    /// Returns the certificate of the directory's server, in PEM.
    pub fn server_certificate(&self) -> Result<String> {
        Ok(fs::read_to_string(self.machine.directory().join("server.pem"))?)
    }

    /// Returns the file with the certificate that clients must trust.
    pub fn root_file(&self) -> PathBuf {
        self.machine.directory().join("root.pem")
    }

    /// Sets the only DNS record of a host.
    pub fn point_to(&self, host: &str, target: &Machine) -> Result<()> {
        let record = json!({ "host": host, "addresses": [target.ip()] });
        for action in ["clear-a", "add-a"] {
            retry("the DNS server", || {
                self.curl(&format!("--data {record} http://127.0.0.1:8055/{action}"))
            })?;
        }
        Ok(())
    }

    /// Gets a host's page from a router, trusting only this authority. Returns the chain that the
    /// router has sent.
    pub fn visit(&self, host: &str, router: &Machine) -> Result<String> {
        let ip = router.ip();
        self.curl(&format!(
            "--cacert root.pem --resolve {host}:443:{ip} --write-out %{{certs}} https://{host}/"
        ))
    }

    /// Returns whether the authority has revoked the first certificate of a chain from
    /// [`visit`](Self::visit).
    pub fn has_revoked(&self, chain: &str) -> Result<bool> {
        let serial = chain.lines().find_map(|line| line.strip_prefix("Serial Number:"));
        let serial = serial.context("curl printed no serial number")?.replace([':', ' '], "");
        let status = self
            .curl(&format!("--insecure https://127.0.0.1:15000/cert-status-by-serial/{serial}"))?;
        Ok(serde_json::from_str::<Value>(&status)?["Status"] == "Revoked")
    }

    /// Returns how often the servers have logged `text`.
    pub fn count(&self, text: &str) -> usize {
        self.machine.log().matches(text).count()
    }

    fn spawn(&mut self, program: &str, arguments: &str) -> Result<()> {
        let directory = self.machine.directory();
        let log = File::options().create(true).append(true).open(directory.join("log"))?;
        let mut command = Command::new(program);
        command.args(words(arguments)).current_dir(directory).stdout(log.try_clone()?).stderr(log);
        // By default, Pebble delays, skips and refuses steps at random.
        command.envs([
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_AUTHZREUSE", "0"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
        ]);

        let server = self.machine.host().run(|| command.spawn());
        self.servers.push(server.context("this test needs the package pebble")?);
        Ok(())
    }

    fn curl(&self, arguments: &str) -> Result<String> {
        let mut command = Command::new("curl");
        command.args(words("--silent --show-error --fail --noproxy *")).args(words(arguments));
        command.current_dir(self.machine.directory());
        let finished = self.machine.host().run(|| output(&mut command))?;
        ensure!(finished.status.success(), "{}", String::from_utf8_lossy(&finished.stderr));
        Ok(String::from_utf8(finished.stdout)?)
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for server in &mut self.servers {
            // The server may have exited already.
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}
