//! Tests of registry mirrors and the other settings in `hosts.toml`.

use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};

use crate::support::docker_registry::{DockerRegistry, certificate_authority};
use crate::support::http::Response;
use crate::support::image::TestImage;
use crate::support::registry::{Registry, only_for_alice};
use crate::support::{Agent, always_pull_request, assert_fails, docker_config};

fn sample() -> TestImage {
    TestImage::of_files(&[("a", b"content")])
}

#[tokio::test]
async fn tries_mirrors_in_order_and_names_the_original_host() {
    let agent = Agent::new();
    let [empty, full, unused] = ["127.0.0.3", "127.0.0.2", "127.0.0.1"].map(Registry::start_on);
    full.push("library/busybox", &sample());
    let section = |mirror: &Registry| {
        format!("[host.\"http://{}\"]\nheader = {{ x-team = \"a\" }}\n", mirror.host())
    };
    let mirrors = [&empty, &full, &unused].map(section).concat();
    agent.write("hosts/_default/hosts.toml", format!("server = \"{}\"\n{mirrors}", unused.host()));

    let image = agent.pull("busybox").await.unwrap();
    assert_eq!(image.reference().to_string(), "docker.io/library/busybox:latest");
    let first = &empty.requests()[0];
    assert_eq!(first.target, "/v2/library/busybox/manifests/latest?ns=docker.io");
    assert_eq!((first.header("x-team"), unused.requests().len()), (Some("a"), 0));
}

#[tokio::test]
async fn falls_back_to_the_registry_and_keeps_its_credentials_from_mirrors() {
    let agent = Agent::new();
    let [registry, lying, locked] = [(); 3].map(|()| Registry::start());
    let reference = registry.push("app", &sample());
    registry.filter(only_for_alice);
    locked.filter(only_for_alice);
    lying.filter(|_, _| Response::new(200, "wrong"));

    let hosts = format!(
        "[host.\"http://{}\"]\ncapabilities = [\"pull\"]\n[host.\"http://{}\"]\n[host.\"http://127.0.0.1:1\"]",
        lying.host(),
        locked.host(),
    );
    agent.write(&format!("hosts/{}/hosts.toml", registry.host()), hosts);
    agent.write("config.json", docker_config(&registry.host(), "alice", "secret"));

    assert_eq!(agent.read(&agent.pull(&reference).await.unwrap(), "a"), b"content");
    assert_eq!((lying.count_gets("/manifests/"), lying.count_gets("/blobs/")), (0, 2));
    assert!(locked.requests().iter().all(|request| request.header("authorization").is_none()));
}

#[tokio::test]
async fn trusts_a_private_ca_only_if_it_is_configured() {
    let agent = Agent::new();
    let authority = certificate_authority();
    let key = KeyPair::generate().unwrap();
    let parameters = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let tls = json!({
        "certificate": agent.write("cert.pem", parameters.signed_by(&key, &authority).unwrap().pem()),
        "key": agent.write("key.pem", key.serialize_pem()),
    });
    let registry = DockerRegistry::start(Value::Null, tls).await;
    let reference = registry.push("app", &sample(), "oci");
    assert_fails(agent.pull(&reference).await, "UnknownIssuer; add its CA certificate");

    let hosts = format!("hosts/{}/hosts.toml", registry.host);
    agent.write(&hosts, "ca = \"ca.pem\"");
    assert_fails(agent.pull(&reference).await, "ca.pem: No such file");
    agent.write(&format!("hosts/{}/ca.pem", registry.host), authority.pem());
    agent.pull(&reference).await.unwrap();

    agent.write(&hosts, "skip_verify = true");
    agent.send(always_pull_request(&reference)).await.unwrap();
}

#[tokio::test]
async fn rejects_registry_whose_certificates_form_too_many_paths() {
    let agent = Agent::new();
    let key = KeyPair::generate().unwrap();
    let authorities = [(); 8].map(|()| certificate_authority());
    let parameters = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let mut chain = parameters.signed_by(&key, &authorities[0]).unwrap().pem();
    chain.extend(authorities.iter().map(|authority| authority.pem()));
    let tls = json!({
        "certificate": agent.write("cert.pem", chain),
        "key": agent.write("key.pem", key.serialize_pem()),
    });
    let registry = DockerRegistry::start(Value::Null, tls).await;

    let reference = format!("{}/app", registry.host);
    let expected = "handshake: the peer's CA certificates form too many paths; the limit is 20; \
                    check the registry's certificate chain";
    assert_fails(agent.pull(&reference).await, expected);
}

#[tokio::test]
async fn does_not_fall_back_to_http_if_https_is_configured() {
    let agent = Agent::new();
    let registry = Registry::start();
    let reference = registry.push("app", &sample());
    agent.write("hosts/_default/hosts.toml", format!("server = \"https://{}\"", registry.host()));
    assert_fails(agent.pull(&reference).await, "does not use TLS");
}
