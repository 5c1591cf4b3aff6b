//! The endpoints of services.

use mezzo_proto::v1;
use mezzo_types::{HasSecrets, Principal};
use prost::Message as _;

use super::launches::{run, send, task, values};
use super::*;

const PASSWORD: &str = "service://db/password";

#[tokio::test]
async fn only_the_service_scheduler_changes_an_endpoint() {
    let secrets = Masters::new().lead("a");
    let name = format!("/{PASSWORD}");
    let removal = Kind::Remove(Remove { role: "shop".to_owned(), name: name.clone() });
    for kind in [set_call("shop", &name, "one"), removal] {
        for principal in ["ann", "marathon", "services"] {
            let caller = Caller::new(Some(Principal::new(principal)), Arc::default());
            let outcome = secrets.call(&caller, true, Call { call: Some(kind.clone()) }).await;
            assert_eq!(outcome.is_ok(), principal == "services", "{principal}");
        }
    }
}

#[tokio::test]
async fn new_value_replaces_the_earlier_version() {
    let masters = Masters::new();
    let secrets = masters.lead("a");
    for (value, version) in [("one", 1), ("one", 1), ("two", 2)] {
        assert_eq!(set(&secrets, PASSWORD, value).await.unwrap(), version);
    }
    assert_eq!(remove(&masters.lead("a"), PASSWORD).await.unwrap(), [2]);
}

#[tokio::test]
async fn only_checked_references_of_the_app_scheduler_receive_the_value() {
    let secrets = Masters::new().lead("a");
    set(&secrets, PASSWORD, "sesame").await.unwrap();

    for (principal, name, key, expected) in [
        ("marathon", "service://db", "password", "sesame"),
        ("marathon", "service://db", "root_password", "-"),
        ("marathon", PASSWORD, "", "-"),
        ("ann", "service://db", "password", "-"),
        ("ann", "service:", "/db/password", "-"),
        ("services", "service://db", "password", "-"),
    ] {
        let mut task = task(&[name]);
        task.each_secret(&mut |secret| {
            secret.reference.as_mut().unwrap().key = Some(key.to_owned());
        });
        let mut launch = run(&task);
        launch.framework_info.get_or_insert_default().principal = Some(principal.to_owned());

        let sent = send(&secrets, launch, true);
        assert_eq!(sent.secrets_error.is_some(), expected == "-", "{principal} {name} {key}");
        assert_eq!(values(v1::TaskInfo::decode(sent.task_info).unwrap()), expected);
    }
}
