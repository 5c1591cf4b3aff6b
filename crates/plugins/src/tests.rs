//! Tests with the example plugin on a real socket.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;

use mezzo_access::{AclsFlag, CurrentAcls};
use mezzo_authorization::{Acls, Action};
use mezzo_proto::plugin::v1::ResolveRequest;
use mezzo_proto::plugin::v1::secret_resolver_client::SecretResolverClient;
use tempfile::TempDir;
use tokio::sync::watch;

use crate::{Monitor, Resolver, current_acls, socket};

#[path = "../examples/plugin.rs"]
#[allow(dead_code, unreachable_pub, reason = "a program of its own")]
mod plugin;

fn policy(permissive: bool) -> String {
    format!(r#"{{"permissive": {permissive}}}"#)
}

async fn wait_for_decision(acls: &mut CurrentAcls, allowed: bool) {
    while acls.snapshot().allow(Some("ann"), Action::RunTasks, Some("www")) != allowed {
        acls.changed().await;
    }
}

#[tokio::test]
async fn applies_latest_valid_policy_from_authorizer() {
    let directory = TempDir::new().expect("a directory");
    let socket = directory.path().join("authorizer");
    let mut current = current_acls(Some(&AclsFlag::Authorizer(socket.clone())));
    assert_eq!(*current.snapshot(), Acls::closed(), "no policy has arrived yet");

    let (sender, policies) = watch::channel(policy(true));
    // Use a separate runtime, so that shutting it down closes all of the plugin's connections.
    let serve = || {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().expect("a runtime");
        let socket = socket.clone();
        let policies = policies.clone();
        runtime.spawn(async move { plugin::serve(&socket, policies).await });
        runtime
    };
    let runtime = serve();
    wait_for_decision(&mut current, true).await;

    sender.send_replace("no list".to_owned());
    sender.send_replace(policy(false));
    wait_for_decision(&mut current, false).await;
    sender.send_replace(policy(true));
    wait_for_decision(&mut current, true).await;

    runtime.shutdown_background();
    assert!(
        current.snapshot().allow(None, Action::RunTasks, None),
        "the last policy still applies"
    );

    sender.send_replace(policy(false));
    let runtime = serve();
    wait_for_decision(&mut current, false).await;
    runtime.shutdown_background();
}

#[tokio::test]
async fn uses_fixed_acls_from_flag() {
    let acls = Arc::new(Acls::closed());
    assert_eq!(current_acls(Some(&AclsFlag::Fixed(Arc::clone(&acls)))).snapshot(), acls);
    assert_eq!(*current_acls(None).snapshot(), Acls::default());
}

#[tokio::test]
async fn resolver_returns_secret_or_error() {
    let directory = TempDir::new().expect("a directory");
    let socket = directory.path().join("resolver");
    let resolver = Resolver::new(&socket, &Monitor::default());
    let resolve = |name: &str| {
        resolver.resolve(ResolveRequest {
            name: name.into(),
            role: "web".into(),
            ..ResolveRequest::default()
        })
    };
    let (_sender, policies) = watch::channel(String::new());

    // Send the request before the plugin listens.
    let (resolved, ()) = tokio::join!(resolve("greeting"), async {
        tokio::task::yield_now().await;
        tokio::spawn(async move { plugin::serve(&socket, policies).await });
    });
    assert_eq!(resolved.expect("the secret should be resolved"), "hello");

    let error = resolve("other").await.expect_err("refused");
    assert_eq!(error.to_string(), "role 'web' has no secret 'other'");
}

#[tokio::test]
async fn resolver_sends_only_valid_names_and_keys() {
    let directory = TempDir::new().expect("a directory");
    let socket = directory.path().join("resolver");
    let resolver = Resolver::new(&socket, &Monitor::default());
    let (_sender, policies) = watch::channel(String::new());
    tokio::spawn(async move { plugin::serve(&socket, policies).await });

    let long = "x".repeat(1025);
    for (name, key, expected) in [
        ("/db/pass..word", "", "role 'web' has no secret"),
        ("db", "user", "role 'web' has no secret"),
        ("", "", "invalid name"),
        ("../ops/password", "", "invalid name"),
        ("db\nops", "", "invalid name"),
        (long.as_str(), "", "invalid name"),
        ("db", "a/..", "invalid key"),
    ] {
        let request = ResolveRequest {
            name: name.into(),
            key: key.into(),
            role: "web".into(),
            ..ResolveRequest::default()
        };
        let error = resolver.resolve(request).await.expect_err(name).to_string();
        assert!(error.starts_with(expected), "{name:?} {key:?}: {error}");
    }
}

/// A Python script that calls `listen` on the socket passed as stdin.
const LISTEN: &str = "import socket; socket.socket(fileno=0).listen()";

#[tokio::test]
async fn rejects_plugin_of_another_user() {
    let directory = TempDir::new().expect("a directory");
    let path = directory.path().join("other");
    let listener = UnixListener::bind(&path).expect("listens");

    // Make the socket appear to belong to user 65534 by calling `listen` on it as that user.
    // `SO_PEERCRED` reports the process that last called `listen`, even after that process has
    // exited.
    let input = OwnedFd::from(listener.try_clone().expect("a descriptor"));
    let status = Command::new("python3").args(["-Ic", LISTEN]).uid(65534).stdin(input).status();
    assert!(status.expect("python3 runs").success());

    let mut client = SecretResolverClient::new(socket::channel(&path));
    let error = client.resolve(ResolveRequest::default()).await.expect_err("refused");
    let expected = "the plugin runs as user 65534, but must run as root or user 0";
    assert_eq!(error.message(), expected, "{error:?}");
}
