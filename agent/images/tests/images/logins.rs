//! Authentication. Credentials must reach the registry and no other host (bug 5 in `main.rs`).

use std::env;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use mezzo_agent_images::PullRequest;
use serde_json::{Value, json};

use crate::support::archive::archive;
use crate::support::docker_registry::{DockerRegistry, token_service};
use crate::support::http::{Request, Response, Server};
use crate::support::image::{Compression, TestImage};
use crate::support::registry::{Registry, challenge, only_for_alice};
use crate::support::{Agent, always_pull_request, assert_fails, docker_config, run};

/// A second loopback address. The tests use it for a host that is not the registry.
const FOREIGN: &str = "127.0.0.2";

fn sample() -> TestImage {
    TestImage::new(&[archive([])], Compression::Gzip)
}

fn with_secret(reference: &str, secret: impl Into<Vec<u8>>) -> PullRequest {
    PullRequest { credentials: Some(secret.into()), ..always_pull_request(reference) }
}

#[track_caller]
fn assert_asked_without_credentials(server: &Server) {
    let requests = server.requests();
    let has_secret = |request: &Request| request.header("authorization").is_some();
    assert!(!requests.is_empty() && !requests.iter().any(has_secret), "{requests:?}");
}

#[tokio::test]
async fn logs_in_at_the_token_service_of_a_real_registry() {
    let agent = Agent::new();
    let (service, certificate) = token_service();
    let token = json!({
        "realm": format!("http://{}/token", service.host()),
        "service": "test registry",
        "issuer": "test",
        "rootcertbundle": agent.write("tokens.pem", certificate),
    });
    let registry = DockerRegistry::start(json!({"token": token}), Value::Null).await;
    let private = registry.push("team/private", &TestImage::index(&[&sample()]), "v2s2");
    let public = registry.push("public", &sample(), "oci");

    let tokens = service.count_gets("/token");
    agent.pull(&public).await.unwrap();
    assert_eq!(service.count_gets("/token"), tokens + 1, "a pull needs one token");

    assert_fails(agent.pull(&private).await, "denied access to a request without credentials");
    let wrong = docker_config(&registry.host, "alice", "wrong");
    assert_fails(agent.send(with_secret(&private, wrong)).await, "with the given credentials");
    agent
        .send(with_secret(&private, docker_config(&registry.host, "alice", "secret")))
        .await
        .unwrap();

    let refresh = json!({"auths": {&registry.host: {"identitytoken": "refresh-secret"}}});
    agent.send(with_secret(&private, refresh.to_string())).await.unwrap();
}

#[tokio::test]
async fn sends_the_current_password_to_a_real_default_registry() {
    let mut agent = Agent::new();
    let passwords = run(Command::new("htpasswd").args(["-Bbn", "-C4", "alice", "secret"]));
    let auth = json!({"htpasswd": {"realm": "test", "path": agent.write("passwords", passwords)}});
    let registry = DockerRegistry::start(auth, Value::Null).await;
    let reference = registry.push("app", &sample(), "v2s2");
    agent.config.default_registry = format!("http://{}", registry.host);
    agent.restart();

    assert_fails(agent.pull("app").await, "denied access to a request without credentials");
    agent.write("config.json", docker_config(&registry.host, "alice", "wrong"));
    assert_fails(agent.pull("app").await, "with the given credentials");
    let secret = docker_config(&registry.host, "alice", "secret");
    agent.send(with_secret("app", secret.clone())).await.expect("the task's secret wins");
    agent.write("config.json", secret);
    assert_eq!(agent.pull("app").await.unwrap().reference().to_string(), reference);
}

#[tokio::test]
async fn sends_no_credentials_to_a_redirect_or_to_a_url_in_the_manifest() {
    let agent = Agent::new();
    let registry = Registry::start();
    let storage = Registry::start_on(FOREIGN);
    let mut image = sample();
    image.manifest["layers"][0]["urls"] = json!([format!("http://{}/foreign", storage.host())]);
    storage.push("app", &image);
    let reference = registry.push("app", &image);

    let storage_host = storage.host();
    registry.filter(move |request, mut response| {
        if request.is_get_of("/blobs/") {
            let location = format!("http://{storage_host}{}", request.target);
            response = Response::new(307, "").header("location", &location);
        }
        only_for_alice(request, response)
    });

    agent.write("config.json", docker_config(&registry.host(), "alice", "secret"));
    agent.pull(&reference).await.unwrap();
    assert_eq!(storage.count_gets("/foreign"), 0);

    // Now the host that the registry redirects to sends its own authentication challenge. The agent
    // must not answer it, because that would reveal the credentials.
    agent.images.prune(&[]).unwrap();
    let realm = format!("Bearer realm=\"http://{}/token\"", storage.host());
    storage.filter(move |_, _| challenge(&realm));
    assert_fails(agent.pull(&reference).await, "denied access");
    assert_eq!(storage.count_gets("/token"), 0);
    assert_asked_without_credentials(&storage);
}

#[tokio::test]
async fn sends_credentials_to_a_foreign_token_service_only_if_it_is_configured() {
    let agent = Agent::new();
    let registry = Registry::start();
    let service = Server::start(FOREIGN, |request| {
        only_for_alice(request, Response::new(200, r#"{"token": "granted"}"#))
    });
    let reference = registry.push("app", &sample());
    let realm = format!("Bearer realm=\"http://{}/token\"", service.host());
    registry.filter(move |request, response| match request.header("authorization") {
        Some("Bearer granted") => response,
        _ => challenge(&realm),
    });

    agent.write("config.json", docker_config(&registry.host(), "alice", "secret"));
    assert_fails(agent.pull(&reference).await, "token service 127.0.0.2 in another domain");
    assert_asked_without_credentials(&service);

    let hosts = format!("hosts/{}/hosts.toml", registry.host());
    agent.write(&hosts, format!("token_services = [\"{FOREIGN}\"]"));
    agent.pull(&reference).await.unwrap();
}

/// Regression test: a hostile registry could name a cloud's metadata service as its token service.
/// The agent then fetched the machine's cloud token and sent it to the registry.
#[tokio::test]
async fn forwards_no_token_of_a_foreign_service_without_tls() {
    let agent = Agent::new();
    let registry = Registry::start();
    let metadata = Server::start(FOREIGN, |_| Response::new(200, r#"{"access_token": "cloud"}"#));
    let reference = registry.push("app", &sample());
    let realm = format!("Bearer realm=\"http://{}/token\"", metadata.host());
    registry.filter(move |request, response| match request.header("authorization") {
        Some("Bearer cloud") => response,
        _ => challenge(&realm),
    });
    assert_fails(agent.pull(&reference).await, "does not use TLS");
}

#[tokio::test]
async fn does_not_quote_invalid_credentials() {
    let agent = Agent::new();
    let registry = Registry::start();
    registry.filter(only_for_alice);
    let request = with_secret(&registry.push("app", &sample()), r#"{"auths": "hunter2"}"#);
    assert!(!format!("{request:?}").contains("hunter2"));
    let error = agent.send(request).await.unwrap_err();
    assert!(error.contains("not a valid Docker configuration") && !error.contains("hunter2"));
}

/// The test runs itself again in a child process, so that it can put a fake credential helper on
/// `PATH`.
#[tokio::test]
async fn runs_the_credential_helpers_of_the_agent_but_not_of_a_task() {
    const IS_CHILD: &str = "MEZZO_TEST_HAS_HELPER";
    const HELPER: &str = r#"#!/bin/sh
        read -r host
        case "$1 $host" in
        "get 127.0.0.1:"*) echo '{"Username": "alice", "Secret": "secret"}' ;;
        *) echo 'credentials not found in native keychain'; exit 1 ;;
        esac"#;

    let agent = Agent::new();
    if env::var_os(IS_CHILD).is_none() {
        let helper = agent.write("bin/docker-credential-test", HELPER);
        fs::set_permissions(helper, Permissions::from_mode(0o755)).unwrap();
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--exact", "--nocapture", std::thread::current().name().unwrap()]);
        let output = run(child.env(IS_CHILD, "1").env("PATH", agent.path("bin")));
        assert!(String::from_utf8_lossy(&output).contains("1 passed"));
        return;
    }

    let known = Registry::start();
    let unknown = Registry::start_on(FOREIGN);
    let [reference, other] = [&known, &unknown].map(|registry| {
        registry.filter(only_for_alice);
        registry.push("app", &sample())
    });

    // The same configuration has no effect in a task's secret, but works in the agent's file.
    let store = json!({"credsStore": "test"}).to_string();
    assert_fails(agent.send(with_secret(&reference, &store[..])).await, "without credentials");

    agent.write("config.json", store);
    agent.pull(&reference).await.unwrap();
    assert_fails(agent.pull(&other).await, "without credentials");

    // A registry's own helper takes precedence over the default helper.
    let helpers = json!({"credsStore": "absent", "credHelpers": {known.host(): "test"}});
    agent.write("config.json", helpers.to_string());
    agent.send(always_pull_request(&reference)).await.unwrap();
    assert_fails(agent.pull(&other).await, "docker-credential-absent could not be run");
}
