//! Versions, limits and permissions.

use mezzo_authorization::Acls;
use mezzo_master_core::RefusalKind;
use mezzo_proto::v1::secrets::{List, ResetKey};
use mezzo_types::{Principal, SECRET_BYTES_MAX};

use super::*;
use crate::calls::PAGE_VERSIONS;
use crate::catalog::{ROLE_BYTES_MAX, TOMBSTONES_MAX};

#[tokio::test]
async fn never_reuses_a_version_after_removal_and_failover() {
    let masters = Masters::new();
    let secrets = masters.lead("a");
    // The key of version 10 sorts before the key of version 2.
    for version in 1..=11 {
        assert_eq!(set(&secrets, "db", &version.to_string()).await, Ok(version));
    }
    assert_eq!(set(&secrets, "/db", "11").await, Ok(11));
    assert_eq!(remove(&secrets, "db@11").await, Ok(vec![11]));

    let secrets = masters.lead("a");
    let found = call(&secrets, find_call(&["db", "db@2", "db@11", "other", "a b"])).await;
    assert_eq!(found.unwrap().found.unwrap().versions, [10, 2, 0, 0, 0]);

    assert_eq!(remove(&secrets, "db").await, Ok((1..=10).collect()));
    assert_eq!(remove(&secrets, "db").await.unwrap_err().kind, RefusalKind::NotFound);
    assert_eq!(secrets.contents().catalog.bytes(), 0);

    assert_eq!(set(&masters.lead("a"), "db", "new").await, Ok(12));
    assert_eq!(remove(&masters.lead("a"), "db").await, Ok(vec![12]));
}

#[tokio::test]
async fn removed_names_take_bounded_space_and_keep_their_numbers() {
    let masters = Masters::new();
    let secrets = masters.lead("a");
    let names = Vec::from_iter((0..TOMBSTONES_MAX + 10).map(|number| number.to_string()));
    for name in &names {
        set(&secrets, name, "").await.unwrap();
        remove(&secrets, name).await.unwrap();
    }
    // The other records are the data key and the floor.
    assert_eq!(crate::records::read(&masters.state.lock()).len(), TOMBSTONES_MAX + 2);
    assert_eq!(set(&masters.lead("a"), names.last().unwrap(), "").await, Ok(11));
}

#[tokio::test]
async fn subroles_share_the_budget_of_their_top_level_role() {
    let secrets = Masters::new().lead("a");
    let value = "x".repeat(SECRET_BYTES_MAX);
    let refusal = set(&secrets, "large", &format!("{value}x")).await.unwrap_err();
    assert_eq!(refusal.kind, RefusalKind::TooLarge);

    for number in 1..ROLE_BYTES_MAX / SECRET_BYTES_MAX {
        set(&secrets, &number.to_string(), &value).await.unwrap();
    }
    let refusal = call(&secrets, set_call("shop/db", "a", &value)).await.unwrap_err();
    assert_eq!(refusal.kind, RefusalKind::TooLarge);
    call(&secrets, set_call("bank", "a", &value)).await.unwrap();

    remove(&secrets, "1").await.unwrap();
    call(&secrets, set_call("shop/db", "a", &value)).await.unwrap();
}

#[tokio::test]
async fn full_disk_refuses_values_but_not_removals() {
    let masters = Masters::new();
    let secrets = masters.lead("a");
    set(&secrets, "db", "old").await.unwrap();
    masters.state.lock().set_shortage(Some(Refusal::unavailable("the disk is full")));
    set(&secrets, "db", "new").await.unwrap_err();
    assert_eq!(read(&secrets, "db").unwrap(), "old");
    assert_eq!(remove(&secrets, "db").await, Ok(vec![1]));
}

#[tokio::test]
async fn list_continues_in_the_next_role() {
    let secrets = Masters::new().lead("a");
    for number in 0..=PAGE_VERSIONS {
        set(&secrets, &format!("n{number:04}"), "").await.unwrap();
    }
    call(&secrets, set_call("web", "a", "")).await.unwrap();

    let mut page = call(&secrets, Kind::List(List::default())).await.unwrap();
    assert!(page.more);

    let last = page.secrets.pop().unwrap();
    let list = List { role: String::new(), after_role: last.role, after_name: last.name };
    let page = call(&secrets, Kind::List(list)).await.unwrap();
    assert_eq!(Vec::from_iter(page.secrets.iter().map(|secret| &secret.name)), ["n1024", "a"]);
    assert!(!page.more);
}

#[tokio::test]
async fn checks_role_and_transport_of_callers() {
    let secrets = Masters::new().lead("a");
    let acls = r#"{"permissive": true, "grants": [
        {"principals": {"values": ["ann"]}, "permissions": "developer", "roles": ["shop"]},
        {"principals": {"values": ["bob"]}, "permissions": "developer", "roles": ["bank"]},
        {"principals": {"values": ["marathon"]}, "permissions": "scheduler"},
        {"principals": {"values": ["agent"]}, "permissions": "agent"}]}"#;
    let acls = Arc::new(acls.parse::<Acls>().unwrap());
    let call_as = async |name: &str, is_confidential, kind| {
        let caller = Caller::new(Principal::non_empty(name), Arc::clone(&acls));
        let result = secrets.call(&caller, is_confidential, Call { call: Some(kind) }).await;
        result.map_err(|refusal| refusal.kind)
    };

    let set = set_call("shop", "db", "hunter2");
    assert!(!format!("{set:?}").contains("hunter2"));
    assert_eq!(call_as("ann", false, set.clone()).await, Err(RefusalKind::Conflict));
    call_as("ann", true, set.clone()).await.unwrap();
    assert_eq!(call_as("ann", true, Kind::ResetKey(ResetKey {})).await, Err(RefusalKind::Denied));

    let remove = Kind::Remove(Remove { role: "shop".to_owned(), name: "db".to_owned() });
    for name in ["bob", "marathon", "agent", "stranger"] {
        for kind in [set.clone(), remove.clone()] {
            assert_eq!(call_as(name, true, kind).await, Err(RefusalKind::Denied), "{name}");
        }
    }

    for (name, may_see) in [("ann", true), ("marathon", true), ("bob", false), ("agent", false)] {
        assert_eq!(call_as(name, true, find_call(&["db"])).await.is_ok(), may_see, "{name}");
        let page = call_as(name, true, Kind::List(List::default())).await.unwrap();
        assert_eq!(page.secrets.len(), usize::from(may_see), "{name}");
    }
}
