//! Values and logins in launches.

use mezzo_proto::internal::v1::master_to_agent::Message;
use mezzo_proto::internal::v1::{RunTask, RunTaskGroup};
use mezzo_proto::v1;
use mezzo_types::{HasSecrets, SECRET_BYTES_MAX, restore_references};
use prost::Message as _;

use super::*;
use crate::Delivery;

fn reference(name: &str) -> v1::Secret {
    v1::Secret {
        r#type: Some(v1::secret::Type::Reference.into()),
        reference: Some(v1::secret::Reference { name: name.to_owned(), key: None }),
        value: None,
    }
}

pub(super) fn task(names: &[&str]) -> v1::TaskInfo {
    let variable =
        |name| v1::environment::Variable { secret: Some(reference(name)), ..Default::default() };
    let variables = names.iter().copied().map(variable).collect();
    let environment = Some(v1::Environment { variables });
    let command = Some(v1::CommandInfo { environment, ..Default::default() });
    v1::TaskInfo { command, ..Default::default() }
}

fn container(image: &str, config: Option<v1::Secret>) -> v1::ContainerInfo {
    let docker =
        v1::container_info::DockerInfo { image: image.to_owned(), config, ..Default::default() };
    v1::ContainerInfo { docker: Some(docker), ..Default::default() }
}

pub(super) fn run(task: &v1::TaskInfo) -> RunTask {
    RunTask {
        role: "shop".to_owned(),
        task_info: task.encode_to_vec().into(),
        ..Default::default()
    }
}

pub(super) fn send(secrets: &Secrets, run: RunTask, is_confidential: bool) -> RunTask {
    let mut message = Message::RunTask(Box::new(run));
    Delivery::new(secrets.clone(), is_confidential).insert_values(&mut message);
    let Message::RunTask(run) = message else { panic!("the message should keep its kind") };
    *run
}

/// Lists the values, with `-` for a secret without a value.
pub(super) fn values(mut message: impl HasSecrets) -> String {
    let mut values = Vec::new();
    message.each_secret(&mut |secret| {
        let value = secret.value.as_ref().map_or(&b"-"[..], |value| &value.data);
        values.push(String::from_utf8_lossy(value).into_owned());
    });
    values.join(" ")
}

fn received(secrets: &Secrets, run: RunTask) -> String {
    let sent = send(secrets, run, true);
    assert_eq!(sent.secrets_error, None);
    values(v1::TaskInfo::decode(sent.task_info).unwrap())
}

#[tokio::test]
async fn task_receives_only_stored_values_of_its_own_role() {
    let secrets = Masters::new().lead("a");
    for (name, value) in [("db", "one"), ("db", "two"), ("removed", "three")] {
        set(&secrets, name, value).await.unwrap();
    }
    remove(&secrets, "removed").await.unwrap();
    call(&secrets, set_call("shop/sub", "other", "four")).await.unwrap();

    let launch = run(&task(&["db@1", "/db", "removed", "user@1", "sub/other", "../shop/db"]));
    assert_eq!(received(&secrets, launch.clone()), "one two - - - -");
    for role in ["shop/sub", "bank", "*"] {
        let launch = RunTask { role: role.to_owned(), ..launch.clone() };
        assert_eq!(send(&secrets, launch.clone(), true), launch);
    }
}

#[tokio::test]
async fn failed_launch_has_the_reason_and_no_value() {
    let masters = Masters::new();
    let secrets = masters.lead("a");
    set(&secrets, "registries/docker.io", "hub").await.unwrap();
    set(&secrets, "large", &"x".repeat(SECRET_BYTES_MAX)).await.unwrap();
    set(&secrets, "db", "one").await.unwrap();
    remove(&secrets, "db").await.unwrap();

    for (key, names, is_confidential, reason) in [
        ("a", &["large", "db@1"][..], true, "has no secret 'db@1'"),
        ("a", &["large"; 1000], true, "exceed 2 MiB"),
        ("a", &["large"], false, "unencrypted connection"),
        ("b", &["large"], true, "key does not match"),
    ] {
        let secrets = masters.lead(key);
        let launch = run(&task(names));
        let sent = send(&secrets, launch.clone(), is_confidential);
        assert!(sent.secrets_error().contains(reason), "{}", sent.secrets_error());
        assert_eq!(sent.task_info, launch.task_info);

        let public = v1::TaskInfo { container: Some(container("nginx", None)), ..task(&["local"]) };
        assert_eq!(send(&secrets, run(&public), is_confidential).secrets_error, None);
        assert_eq!(secrets.failed_launches.get(), 1);
    }
}

#[tokio::test]
async fn attaches_the_login_of_the_images_registry() {
    let secrets = Masters::new().lead("a");
    set(&secrets, "registries/docker.io", "hub").await.unwrap();
    set(&secrets, "registries/example.org:5000", "own").await.unwrap();

    for (image, config, expected) in [
        ("team/shop:1", None, "hub"),
        ("index.docker.io/team/shop", None, "hub"),
        ("docker://Example.org:5000/shop", None, "own"),
        ("example.org/shop", None, ""),
        ("oci:/images/shop", None, ""),
        ("team/shop", Some(reference("local")), "-"),
    ] {
        let task = v1::TaskInfo { container: Some(container(image, config)), ..task(&[]) };
        assert_eq!(received(&secrets, run(&task)), expected, "{image}");
    }
}

#[tokio::test]
async fn executor_gets_values_once_and_keeps_its_identity() {
    let secrets = Masters::new().lead("a");
    set(&secrets, "db", "one").await.unwrap();
    set(&secrets, "registries/docker.io", "hub").await.unwrap();
    let executor = v1::ExecutorInfo {
        command: task(&["db@1"]).command,
        container: Some(container("shop", None)),
        ..Default::default()
    };

    let mut message = Message::RunTaskGroup(Box::new(RunTaskGroup {
        role: "shop".to_owned(),
        executor_info: Some(executor.clone()),
        task_infos: vec![run(&task(&["db"])).task_info],
        launch_executor: true,
        ..Default::default()
    }));
    Delivery::new(secrets.clone(), true).insert_values(&mut message);

    let Message::RunTaskGroup(group) = message else { panic!("the message should keep its kind") };
    assert_eq!(values(v1::TaskInfo::decode(&*group.task_infos[0]).unwrap()), "one");
    let mut reported = group.executor_info.unwrap();
    assert_eq!(values(reported.clone()), "one hub");
    reported.withhold_secrets();
    restore_references(&mut reported);
    assert_eq!(reported, executor);

    let launch = run(&v1::TaskInfo { executor: Some(executor), ..Default::default() });
    assert_eq!(received(&secrets, RunTask { launch_executor: true, ..launch.clone() }), "one hub");
    remove(&secrets, "db").await.unwrap();
    assert_eq!(received(&secrets, launch), "-");
}

#[tokio::test]
async fn flood_of_large_values_fails_only_the_launches_of_its_role() {
    let secrets = Masters::new().lead("a");
    for role in ["shop", "shop/sub", "bank"] {
        call(&secrets, set_call(role, "large", &"x".repeat(SECRET_BYTES_MAX))).await.unwrap();
    }

    let mut delivery = Delivery::new(secrets, true);
    let mut is_sent = |now_ns, role: &str| {
        let launch = RunTask { role: role.to_owned(), ..run(&task(&["large"; 8])) };
        let mut message = Message::RunTask(Box::new(launch));
        delivery.insert_values_at(now_ns, &mut message);
        matches!(message, Message::RunTask(run) if run.secrets_error.is_none())
    };

    assert_eq!((0..100).position(|_| !is_sent(0, "shop")), Some(63));
    assert!(!is_sent(0, "shop/sub"));
    assert!(is_sent(0, "bank"));
    assert!(is_sent(1_000_000_000, "shop"));
}
