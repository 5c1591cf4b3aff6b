//! Runs Docker's image registry (`docker-registry`) and a token service for the tests.

use std::fs::{self, File};
use std::process::{Child, Command};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use reqwest::Url;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::http::{Request, Response, Server};
use super::image::TestImage;
use super::registry::has_password;
use super::{run, wait_until};

pub struct DockerRegistry {
    pub host: String,
    process: Child,
    directory: TempDir,
}

impl DockerRegistry {
    /// Starts a registry. `auth` and `tls` become the sections `auth` and `http.tls` of its
    /// configuration file; either may be null.
    pub async fn start(auth: Value, tls: Value) -> DockerRegistry {
        let directory = TempDir::new().unwrap();
        let config_path = directory.path().join("config");
        let log = directory.path().join("log");
        let config = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": directory.path().join("data")}},
            "http": {"addr": "127.0.0.1:0", "tls": tls},
            "auth": auth,
        });
        fs::write(&config_path, config.to_string()).unwrap();

        let output = File::create(&log).unwrap();
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(config_path).stdout(output.try_clone().unwrap()).stderr(output);
        let process = command.spawn().unwrap();
        let mut registry = DockerRegistry { host: String::new(), process, directory };

        wait_until(|| {
            let log = fs::read_to_string(&log).unwrap();
            assert!(registry.process.try_wait().unwrap().is_none(), "{log}");
            let address =
                log.split_once("listening on ").and_then(|(_, l)| l.split_once(['"', ',']));
            let Some((address, _)) = address else { return false };
            registry.host = address.to_owned();
            true
        })
        .await;
        registry
    }

    /// Pushes as `alice` in the manifest format `format`, and returns the reference.
    pub fn push(&self, repository: &str, image: &TestImage, format: &str) -> String {
        let layout = image.write_layout(&self.directory.path().join("layout"));
        let reference = format!("{}/{repository}:latest", self.host);
        let mut skopeo = Command::new("skopeo");
        skopeo.args(["copy", "--insecure-policy", "--all", "--dest-tls-verify=false"]);
        skopeo.args(["--dest-creds=alice:secret", "--format", format, &layout]);
        run(skopeo.arg(format!("docker://{reference}")));
        reference
    }
}

impl Drop for DockerRegistry {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

pub fn certificate_authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "test CA");
    CertifiedIssuer::self_signed(
        parameters,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap()
}

/// Starts a token service that grants everything to `alice`, and lets anonymous clients pull
/// `public`. Returns the service and the certificate that verifies its tokens.
pub fn token_service() -> (Server, String) {
    let authority = certificate_authority();
    let certificate = authority.pem();
    let header =
        json!({"typ": "JWT", "alg": "ES256", "x5c": [BASE64_STANDARD.encode(authority.der())]});
    let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let random = SystemRandom::new();
    let key =
        EcdsaKeyPair::from_pkcs8(algorithm, authority.key().serialized_der(), &random).unwrap();

    let server = Server::start("127.0.0.1", move |request| {
        let is_alice = has_password(request, "alice", "secret")
            || request.body.contains("refresh_token=refresh-secret");
        if !is_alice && request.header("authorization").is_some() {
            return Response::new(401, "");
        }

        let parts = [header.clone(), claims(request, is_alice)];
        let message = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature =
            BASE64_URL_SAFE_NO_PAD.encode(key.sign(&random, message.as_bytes()).unwrap());
        let field = if request.method == "POST" { "access_token" } else { "token" };
        Response::new(200, json!({field: format!("{message}.{signature}")}).to_string())
    });
    (server, certificate)
}

fn claims(request: &Request, is_alice: bool) -> Value {
    let separator = if request.target.contains('?') { '&' } else { '?' };
    let url =
        Url::parse(&format!("http://x{}{separator}{}", request.target, request.body)).unwrap();
    let values = |name: &'static str| url.query_pairs().filter(move |(key, _)| key == name);

    let access = values("scope").filter_map(|(_, scope)| {
        let name = scope.split(':').nth(1)?;
        let actions: &[&str] = if is_alice { &["pull", "push"] } else { &["pull"] };
        let grant = json!({"type": "repository", "name": name, "actions": actions});
        (is_alice || name == "public").then_some(grant)
    });

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let service = values("service").next().unwrap().1;
    let access = Vec::from_iter(access);
    json!({"iss": "test", "aud": service, "nbf": now - 60, "exp": now + 600, "access": access})
}
