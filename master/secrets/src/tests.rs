//! Tests of the store on a real key-value store.

mod backup_storage;
mod certificates;
mod keys;
mod launches;
mod services;
mod versions;

use std::sync::Arc;

use mezzo_access::Caller;
use mezzo_master_core::Refusal;
use mezzo_master_state::State;
use mezzo_proto::storage::v1::Counters;
use mezzo_proto::v1::secrets::call::Call as Kind;
use mezzo_proto::v1::secrets::{Call, Find, Remove, Response, Set};
use mezzo_proto::v1::state;
use mezzo_telemetry::Metrics;
use mezzo_types::Now;
use parking_lot::Mutex;

use crate::{KeyError, Leader, MasterKey, Secrets};

#[derive(Debug)]
struct Masters {
    state: Mutex<State>,
}

#[async_trait::async_trait]
impl Leader for Masters {
    async fn write(&self, owner: &str, call: state::Call) -> Result<(), Refusal> {
        self.state.lock().call(Now::default(), Some(owner), call)?;
        Ok(())
    }

    async fn confirm(&self) -> Result<(), Refusal> {
        Ok(())
    }

    fn agents_may_resolve(&self) -> bool {
        false
    }
}

impl Masters {
    fn new() -> Arc<Self> {
        let mut state = State::default();
        state.lead(Now::default(), &Counters::default());
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Begins the term of a master whose key file repeats `key`. An empty text stands for a master
    /// without a key.
    fn lead(self: &Arc<Self>, key: &str) -> Secrets {
        let key = MasterKey::derive(key.repeat(32).into_bytes());
        Secrets::load(self.clone(), key, &self.state.lock(), &Metrics::new())
    }
}

async fn call(secrets: &Secrets, kind: Kind) -> Result<Response, Refusal> {
    let caller = Caller::new(None, Arc::default());
    secrets.call(&caller, true, Call { call: Some(kind) }).await
}

fn set_call(role: &str, name: &str, value: &str) -> Kind {
    Kind::Set(Set { role: role.to_owned(), name: name.to_owned(), value: value.to_owned().into() })
}

fn find_call(names: &[&str]) -> Kind {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    Kind::Find(Find { role: "shop".to_owned(), names })
}

async fn set(secrets: &Secrets, name: &str, value: &str) -> Result<u64, Refusal> {
    Ok(call(secrets, set_call("shop", name, value)).await?.stored.unwrap().version)
}

async fn remove(secrets: &Secrets, name: &str) -> Result<Vec<u64>, Refusal> {
    let remove = Remove { role: "shop".to_owned(), name: name.to_owned() };
    Ok(call(secrets, Kind::Remove(remove)).await?.versions)
}

fn read(secrets: &Secrets, name: &str) -> Result<bytes::Bytes, KeyError> {
    let contents = secrets.contents();
    contents.open(contents.catalog.find("shop", &name.parse().unwrap()).unwrap())
}
