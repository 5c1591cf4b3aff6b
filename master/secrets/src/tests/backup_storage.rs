//! The backup storage in the tasks of services.

use mezzo_backups::{RoleStorage, Storage};
use mezzo_proto::internal::v1::RunTask;
use mezzo_proto::v1;
use mezzo_types::{BACKUP_STORAGE_SECRET, HasSecrets, Principal};
use prost::Message as _;

use super::launches::{run, send, task, values};
use super::*;

/// Returns a store in which the role `shop` has a storage, and a newer key that it does not use.
async fn with_storage() -> Secrets {
    let secrets = Masters::new().lead("a");
    let storage = RoleStorage {
        role: "shop".to_owned(),
        storage: Storage::new("s3://bucket/prefix", "id").unwrap(),
        password_version: set(&secrets, RoleStorage::PASSWORD_SECRET, "sesame").await.unwrap(),
        secret_key_version: set(&secrets, RoleStorage::SECRET_KEY_SECRET, "key").await.unwrap(),
    };

    set(&secrets, RoleStorage::SECRET_KEY_SECRET, "untested").await.unwrap();
    set(&secrets, BACKUP_STORAGE_SECRET, &serde_json::to_string(&storage).unwrap()).await.unwrap();
    secrets
}

/// Returns the values of all variables, or `None` if the launch fails.
fn received(secrets: &Secrets, principal: &str, role: &str) -> Option<String> {
    let mut task = task(&RoleStorage::VARIABLES.map(|_| BACKUP_STORAGE_SECRET));
    let mut keys = RoleStorage::VARIABLES.into_iter().map(str::to_owned);
    task.each_secret(&mut |secret| secret.reference.as_mut().unwrap().key = keys.next());

    let mut launch = RunTask { role: role.to_owned(), ..run(&task) };
    launch.framework_info.get_or_insert_default().principal = Some(principal.to_owned());
    let sent = send(secrets, launch, true);
    sent.secrets_error.is_none().then(|| values(v1::TaskInfo::decode(sent.task_info).unwrap()))
}

#[tokio::test]
async fn only_services_receive_the_storage_of_their_parent_role() {
    let secrets = with_storage().await;
    call(&secrets, set_call("shop/db", "tls", "pem")).await.unwrap();

    assert_eq!(
        received(&secrets, "services", "shop/db").unwrap(),
        "bucket prefix https://s3.amazonaws.com   id key sesame"
    );
    for (principal, role) in [("ann", "shop/db"), ("marathon", "shop/db"), ("services", "shop")] {
        assert_eq!(received(&secrets, principal, role), None, "{principal} {role}");
    }
    for role in ["bank/db", "shop/team/db"] {
        assert_eq!(received(&secrets, "services", role).unwrap().trim(), "", "{role}");
    }
}

#[tokio::test]
async fn service_starts_without_a_removed_key() {
    let secrets = with_storage().await;
    remove(&secrets, RoleStorage::SECRET_KEY_SECRET).await.unwrap();

    assert!(received(&secrets, "services", "shop/db").unwrap().ends_with("id  sesame"));
}

#[tokio::test]
async fn only_the_app_scheduler_changes_the_storage() {
    let secrets = Masters::new().lead("a");
    let name = format!("/{BACKUP_STORAGE_SECRET}");
    let removal = Kind::Remove(Remove { role: "shop".to_owned(), name: format!("{name}@1") });

    for kind in [set_call("shop", &name, "{}"), removal] {
        for principal in ["ann", "services", "marathon"] {
            let caller = Caller::new(Some(Principal::new(principal)), Arc::default());
            let outcome = secrets.call(&caller, true, Call { call: Some(kind.clone()) }).await;
            assert_eq!(outcome.is_ok(), principal == "marathon", "{principal}");
        }
    }
}
