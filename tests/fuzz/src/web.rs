//! Queries of the web interface.

use std::pin::Pin;
use std::sync::Arc;

use mezzo_access::Caller;
use mezzo_master_web::{
    Agent, Cluster, Events, Framework, Masters, Query, Role, RoleLoad, Source, Task, Totals,
};
use serde_json::Value;

/// A cluster that has only roles. All tables share the code that searches, sorts and cuts their
/// rows.
struct Roles;

impl Cluster for Roles {
    fn next_change(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::pending())
    }

    fn agents(&self) -> Vec<Arc<dyn Agent>> {
        Vec::new()
    }

    fn agent(&self, _: &str) -> Option<Arc<dyn Agent>> {
        None
    }

    fn frameworks(&self) -> Vec<Arc<dyn Framework>> {
        Vec::new()
    }

    fn task(&self, _: &str, _: &str) -> Option<(Arc<dyn Framework>, Box<dyn Task>)> {
        None
    }

    fn roles(&self) -> Vec<Role> {
        ["a", "a/é", "a\"b", "c"]
            .map(|name| Role { name: name.to_owned(), ..Role::default() })
            .into()
    }

    fn role_loads(&self, _: usize) -> Option<Vec<RoleLoad>> {
        None
    }

    fn totals(&self) -> Totals {
        Totals::default()
    }

    fn events(&self) -> Events {
        Events::default()
    }
}

/// An accepted query yields valid JSON, and a window has exactly the rows of its range.
pub(crate) fn queries(data: &[u8]) {
    let Ok((method, params)) = serde_json::from_slice::<(String, Value)>(data) else { return };
    let Ok(Some(query)) = Query::parse(&method, &params) else { return };
    let result =
        Source::new(None, Roles, Masters::default).read(&Caller::new(None, Arc::default()), &query);
    let result: Value = serde_json::from_str(&result).expect("the result should be JSON");
    if let [Some(total), Some(first), Some(count)] =
        [&result["total"], &params["first"], &params["count"]].map(Value::as_u64)
    {
        let rows = result["rows"].as_array().map(|rows| rows.len() as u64);
        assert_eq!(rows, Some(total.saturating_sub(first).min(count)));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        r#"["window",{"table":"roles","filter":{"text":"A"},"order":{"by":"mem","descending":true},"first":1,"count":2}]"#,
        r#"["window",{"table":"roles","first":4294967295,"count":500}]"#,
        r#"["window",{"table":"tasks","filter":{"state":"active","idPrefix":"a"},"first":0,"count":0}]"#,
        r#"["search",{"text":" é"}]"#,
        r#"["task",{"frameworkId":"f","taskId":"t"}]"#,
        r#"["overview",{}]"#,
        r#"["map",{}]"#,
    ];
    seeds.map(Vec::from).into()
}
