//! A real S3 server for backups: [`S3Server`].

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use tempfile::TempDir;

use crate::{BackupTools, Host, Machine, output, retry};

const HTTP_PORT: u16 = 8333;
const HTTPS_PORT: u16 = 8443;

/// Runs the program `$0` with the current directory as its `/tmp`, where SeaweedFS creates sockets
/// with fixed names. The program is opened first, because it may be below `/tmp` itself.
const SCRIPT: &str = r#"exec 3<"$0"; mount --bind . /tmp; exec /proc/self/fd/3 "$@""#;

const FLAGS: [&str; 11] = [
    "server",
    "-dir=/tmp",
    // Without this flag, the start takes an election of 10 seconds.
    "-master.peers=none",
    "-master.volumeSizeLimitMB=1024",
    "-volume.max=64",
    "-volume.minFreeSpace=0",
    "-s3",
    "-s3.port.iceberg=0",
    "-s3.config=/tmp/identities.json",
    "-s3.cert.file=/tmp/certificate.pem",
    "-s3.key.file=/tmp/key.pem",
];

/// SeaweedFS with the empty bucket [`BUCKET`](Self::BUCKET). Its ports are fixed, so a network
/// namespace has room for one server. Dropping it ends the process and removes its files.
pub struct S3Server {
    directory: TempDir,
    process: Child,
    host: Host,
    ip: Ipv4Addr,
}

/// A file in the bucket.
#[derive(Debug, PartialEq, Eq)]
pub struct S3Object {
    pub key: String,
    pub size: u64,
}

impl S3Server {
    pub const BUCKET: &str = "bucket";
    pub const ACCESS_KEY: &str = "test-access-key";
    pub const SECRET_KEY: &str = "test-secret-key";

    /// Starts the server at `ip`, in the network namespace of the calling thread. See
    /// [`Host::run`].
    pub fn start(tools: &BackupTools, ip: Ipv4Addr) -> Result<Self> {
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let file = |name| directory.path().join(name);
        let identities = json!({"identities": [{
            "name": "test",
            "credentials": [{"accessKey": Self::ACCESS_KEY, "secretKey": Self::SECRET_KEY}],
            "actions": ["Admin", "Read", "Write", "List"],
        }]});
        fs::write(file("identities.json"), identities.to_string())?;

        let generated = rcgen::generate_simple_self_signed([ip.to_string()])?;
        fs::write(file("certificate.pem"), generated.cert.pem())?;
        fs::write(file("key.pem"), generated.signing_key.serialize_pem())?;

        let host = Host::of_process(nix::unistd::gettid().as_raw())?;
        let log = File::create(file("log"))?;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", SCRIPT]).arg(tools.seaweedfs()).args(FLAGS);
        command.args([format!("-ip={ip}"), format!("-s3.port={HTTP_PORT}")]);
        command.arg(format!("-s3.port.https={HTTPS_PORT}"));
        command.current_dir(&directory).stdout(log.try_clone()?).stderr(log);
        let process = command.spawn().context("cannot start SeaweedFS")?;

        let server = Self { directory, process, host, ip };
        server.create_bucket().with_context(|| server.log())?;
        Ok(server)
    }

    /// Starts the server at the address of `machine`.
    pub fn start_on(tools: &BackupTools, machine: &Machine) -> Result<Self> {
        machine.host().run(|| Self::start(tools, machine.ip()))
    }

    /// Returns the shell command that makes the directory `prefix` of the bucket a storage. Further
    /// flags may follow.
    pub fn storage_command(&self, prefix: &str) -> String {
        format!(
            "echo {} | mezzo backup storage set s3://{}/{prefix} --endpoint {} --access-key {}",
            Self::SECRET_KEY,
            Self::BUCKET,
            self.endpoint(),
            Self::ACCESS_KEY
        )
    }

    /// Returns the URL for plain HTTP.
    pub fn endpoint(&self) -> String {
        format!("http://{}:{HTTP_PORT}", self.ip)
    }

    /// Returns the URL for HTTPS. Clients must trust the [`certificate`](Self::certificate).
    pub fn https_endpoint(&self) -> String {
        format!("https://{}:{HTTPS_PORT}", self.ip)
    }

    /// Returns the file with the server's self-signed certificate.
    pub fn certificate(&self) -> PathBuf {
        self.directory.path().join("certificate.pem")
    }

    /// Lists the bucket.
    pub fn objects(&self) -> Result<Vec<S3Object>> {
        let listing = String::from_utf8(self.request("?max-keys=10000", &[])?)?;
        ensure!(element(&listing, "IsTruncated")? == "false", "the bucket has too many objects");

        let object = |entry| {
            let key = element(entry, "Key")?.to_owned();
            Ok(S3Object { key, size: element(entry, "Size")?.parse()? })
        };
        listing.split("<Contents>").skip(1).map(object).collect()
    }

    /// Returns the number of bytes in the bucket.
    pub fn size(&self) -> Result<u64> {
        Ok(self.objects()?.iter().map(|object| object.size).sum())
    }

    pub fn read(&self, key: &str) -> Result<Vec<u8>> {
        self.request(&format!("/{key}"), &[])
    }

    pub fn write(&self, key: &str, content: &[u8]) -> Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, content)?;
        self.request(&format!("/{key}"), &["--upload-file", &file.path().to_string_lossy()])?;
        Ok(())
    }

    pub fn delete(&self, key: &str) -> Result<()> {
        self.request(&format!("/{key}"), &["--request", "DELETE"]).map(drop)
    }

    /// Sends a signal to the server. After SIGSTOP it accepts connections and does not answer.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.process.id().try_into()?), signal)?)
    }

    /// Returns when the bucket accepts objects.
    fn create_bucket(&self) -> Result<()> {
        retry("the bucket", || self.request("", &["--request", "PUT"]))?;
        retry("the first object", || self.write("probe", b"probe"))?;
        self.delete("probe")
    }

    /// Sends a request that must succeed. `suffix` follows the bucket in the URL, and `options` are
    /// those of curl.
    fn request(&self, suffix: &str, options: &[&str]) -> Result<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*"]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3"]);
        curl.args(["--user", &format!("{}:{}", Self::ACCESS_KEY, Self::SECRET_KEY)]);
        curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        curl.args(options).arg(format!("{}/{}{suffix}", self.endpoint(), Self::BUCKET));

        let result = self.host.run(|| output(&mut curl))?;
        ensure!(result.status.success(), "{curl:?}: {}", String::from_utf8_lossy(&result.stderr));
        Ok(result.stdout)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the text of the first XML element with this `name`.
fn element<'a>(xml: &'a str, name: &str) -> Result<&'a str> {
    let text = xml.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
    text.with_context(|| format!("found no {name} in {xml}"))
}
