//! Missing, wrong and lost keys, and encrypted values of frameworks.

use mezzo_proto::storage::v1::{DataKeyRecord, SecretVersionRecord};
use mezzo_proto::v1::secrets::ResetKey;

use super::*;
use crate::StateValues;
use crate::catalog::Catalog;
use crate::keyring::Keyring;
use crate::store::Contents;

/// Existing disks contain such bytes, so never change them.
#[test]
fn opens_a_recorded_value_only_under_its_own_name() {
    let wrapped = [
        0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 73, 115, 29, 62, 138, 1, 54, 231, 184, 84, 231, 59,
        10, 7, 176, 30, 100, 227, 192, 33, 94, 110, 59, 185, 17, 179, 37, 20, 28, 24, 218, 154,
        105, 133, 3, 157, 30, 136, 199, 58, 146, 36, 4, 104, 184, 54, 42, 35,
    ];
    let ciphertext = [
        0, 0, 0, 1, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 112, 244, 135, 4, 120, 123, 235, 132,
        138, 253, 198, 91, 31, 236, 101, 243, 198, 187, 207, 155, 252, 195, 75,
    ];

    let mut keyring = Keyring::new(MasterKey::derive("a\r\n".repeat(32).into_bytes()));
    keyring.insert(&DataKeyRecord { id: 1, wrapped: wrapped.to_vec().into() });
    let contents = Contents { keyring, catalog: Catalog::new() };
    let open = |role: &str, name: &str, version| {
        contents.open(&SecretVersionRecord {
            role: role.to_owned(),
            name: name.to_owned(),
            version,
            ciphertext: Some(ciphertext.to_vec().into()),
            ..SecretVersionRecord::default()
        })
    };

    assert_eq!(open("shop", "db", 3).unwrap(), "hunter2");
    for (role, name, version) in [("bank", "db", 3), ("shop", "web", 3), ("shop", "db", 4)] {
        assert_eq!(open(role, name, version), Err(KeyError::Damaged));
    }
}

#[tokio::test]
async fn wrong_key_and_reset_destroy_no_value() {
    let masters = Masters::new();
    let reset = async |key| call(&masters.lead(key), Kind::ResetKey(ResetKey {})).await;
    set(&masters.lead("a"), "db", "old").await.unwrap();

    for (key, error) in [("", KeyError::Missing), ("b", KeyError::Wrong)] {
        let secrets = masters.lead(key);
        assert_eq!(set(&secrets, "db", "new").await, Err(error.into()));
        assert_eq!(read(&secrets, "db"), Err(error));
    }

    reset("").await.unwrap_err();
    reset("a").await.unwrap_err();
    reset("b").await.unwrap();

    let secrets = masters.lead("b");
    assert_eq!(read(&secrets, "db"), Err(KeyError::Lost));
    assert_eq!(call(&secrets, find_call(&["db"])).await.unwrap().found.unwrap().versions, [0]);
    assert_eq!(set(&secrets, "db", "old").await, Ok(2));
    assert_eq!(read(&secrets, "db").unwrap(), "old");
    assert_eq!(read(&masters.lead("a"), "db@1").unwrap(), "old");
}

#[tokio::test]
async fn concurrent_first_values_share_one_data_key() {
    let masters = Masters::new();
    let secrets = masters.lead("a");
    tokio::try_join!(set(&secrets, "db", "one"), set(&secrets, "db", "two")).unwrap();
    assert_eq!(crate::records::read(&masters.state.lock()).len(), 3);
}

async fn call_state(
    masters: &Arc<Masters>,
    key: &str,
    kind: state::call::Call,
) -> Result<Vec<state::Entry>, Refusal> {
    let secrets = masters.lead(key);
    let mut call = state::Call { namespace: "services".to_owned(), epoch: 0, call: Some(kind) };
    let values = StateValues::new(&secrets, None, &call);
    values.encrypt(&mut call).await?;
    let mut response = masters.state.lock().call(Now::default(), None, call)?;
    values.decrypt(&mut response)?;
    Ok(response.entries)
}

fn write_password() -> state::call::Call {
    let value = Some("hunter2".into());
    let change =
        state::Change { key: "db".to_owned(), value, expected_version: None, encrypt: true };
    state::call::Call::Write(state::Write { changes: vec![change], ..state::Write::default() })
}

fn list(include_unreadable: bool) -> state::call::Call {
    state::call::Call::List(state::List { include_unreadable, ..state::List::default() })
}

#[tokio::test]
async fn marked_value_is_plain_only_without_key() {
    for (key, is_encrypted) in [("a", true), ("", false)] {
        let masters = Masters::new();
        call_state(&masters, key, write_password()).await.unwrap();
        let entry = call_state(&masters, key, list(false)).await.unwrap().remove(0);
        assert_eq!((entry.value, entry.encrypted), ("hunter2".into(), is_encrypted));
        let stored = masters.state.lock().entries("", "services").remove(0).value;
        assert_eq!(String::from_utf8_lossy(&stored).contains("hunter2"), !is_encrypted);
        assert_eq!(set(&masters.lead(key), "db", "").await.is_ok(), is_encrypted);
    }
}

#[tokio::test]
async fn master_without_the_key_neither_stores_nor_returns_marked_values() {
    let masters = Masters::new();
    call_state(&masters, "a", write_password()).await.unwrap();
    for key in ["", "b"] {
        call_state(&masters, key, write_password()).await.unwrap_err();
        call_state(&masters, key, list(false)).await.unwrap_err();
        let entry = call_state(&masters, key, list(true)).await.unwrap().remove(0);
        assert!(entry.value.is_empty() && entry.unreadable.is_some());
    }
}
