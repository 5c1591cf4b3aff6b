//! A local repository with the software of packages: [`Mirror`].

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use tempfile::NamedTempFile;

use crate::python::target_directory;
use crate::{bash_with_downloads, first_line, output};

const SERVICES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../frameworks/services");

/// Serves the working directory. Unlike `python3 -m http.server`, it does not look up the name of
/// its address.
const SERVER: &str = "import http.server, socketserver, sys
server = socketserver.ThreadingTCPServer((sys.argv[1], 0), http.server.SimpleHTTPRequestHandler)
print(server.server_address[1], flush=True)
server.serve_forever()";

/// An HTTP server. Dropping it kills the process.
pub struct Mirror {
    server: Child,
    url: String,
    log: NamedTempFile,
}

impl Mirror {
    /// Returns the directory with the sources of the built-in packages. `MEZZO_TEST_PACKAGES`
    /// overrides it.
    pub fn packages() -> PathBuf {
        std::env::var_os("MEZZO_TEST_PACKAGES")
            .map_or(Path::new(SERVICES).join("packages"), PathBuf::from)
    }

    /// Downloads the artifacts in the lock files of `packages` once, and returns the repository's
    /// directory.
    pub fn download(packages: &[&str]) -> Result<PathBuf> {
        let directory = target_directory()?.join("maven-mirror");
        std::fs::create_dir_all(&directory)?;

        for package in packages {
            let files = std::fs::read_dir(Self::packages().join(package))?
                .flatten()
                .map(|entry| entry.path());
            for lock in files.filter(|file| file.extension().is_some_and(|suffix| suffix == "lock"))
            {
                let mut command = bash_with_downloads();
                let output = output(
                    command
                        .arg(format!("{SERVICES}/lock.sh"))
                        .arg("mirror")
                        .arg(lock)
                        .arg(&directory),
                )?;
                ensure!(
                    output.status.success(),
                    "could not download the software of {package}: {output:?}"
                );
            }
        }
        Ok(directory)
    }

    pub fn serve(directory: &Path, ip: Ipv4Addr) -> Result<Mirror> {
        let log = NamedTempFile::new()?;
        let mut command = Command::new("python3");
        command.args(["-c", SERVER, &ip.to_string()]).current_dir(directory);
        let mut server = command.stdout(Stdio::piped()).stderr(log.reopen()?).spawn()?;
        let url = format!("http://{ip}:{}", first_line(&mut server)?.trim());
        Ok(Mirror { server, url, log })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the number of requests whose path contains `text`.
    pub fn requests(&self, text: &str) -> Result<usize> {
        Ok(std::fs::read_to_string(self.log.path())?
            .lines()
            .filter(|line| line.contains(text))
            .count())
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.server.kill().and_then(|()| self.server.wait());
    }
}
