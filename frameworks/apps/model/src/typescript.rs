//! The types from which `web/src/generated/apps.ts` is generated.

use mezzo_router_protocol as protocol;
use mezzo_tests_typescript::Declarations;
use serde::{Deserialize, Serialize};
use serde_json::{from_value, json};

use crate::{DeploymentPlan, Detail, api, backup, masters_backup, project, routing};

/// Stands for [`crate::RouteProtocol`], whose crate does not derive `TS`.
#[derive(ts_rs::TS)]
#[ts(rename_all = "camelCase")]
pub(crate) enum RouteProtocol {
    Http,
    Https,
    Grpc,
    Tls,
    Tcp,
}

/// Fails to compile when [`crate::RouteProtocol`] gains or loses a variant.
impl From<crate::RouteProtocol> for RouteProtocol {
    fn from(protocol: crate::RouteProtocol) -> Self {
        match protocol {
            crate::RouteProtocol::Http => Self::Http,
            crate::RouteProtocol::Https => Self::Https,
            crate::RouteProtocol::Grpc => Self::Grpc,
            crate::RouteProtocol::Tls => Self::Tls,
            crate::RouteProtocol::Tcp => Self::Tcp,
        }
    }
}

/// Stands for [`routing::RouterStatus`], whose parts do not derive `TS` either.
#[derive(Serialize, Deserialize, ts_rs::TS)]
#[serde(rename_all = "camelCase")]
#[ts(rename = "RouterStatus")]
pub(crate) struct RouterStatusShape {
    name: String,
    http_ports: Vec<u16>,
    https_port: Option<u16>,
    embedded: bool,
    connected: bool,
    problems: Vec<String>,
    overloads: Vec<Overload>,
    broken_paths: Vec<BrokenPath>,
}

#[derive(Serialize, Deserialize, ts_rs::TS)]
struct Overload {
    app: Option<String>,
    message: String,
}

#[derive(Serialize, Deserialize, ts_rs::TS)]
#[serde(rename_all = "camelCase")]
struct BrokenPath {
    app: String,
    host: String,
    ports: Vec<u16>,
    refused: bool,
    fails_clients: bool,
}

#[test]
fn router_status_matches_its_declaration() {
    let path = protocol::BrokenPath {
        app: "/web".into(),
        host: "10.0.0.1".to_owned(),
        ports: [31000].into(),
        refused: true,
        fails_clients: true,
    };
    let sent = json!(routing::RouterStatus {
        router: protocol::RouterInfo::default(),
        connected: true,
        problems: Vec::new(),
        overloads: vec![protocol::Overload { app: Some("/web".into()), message: String::new() }],
        broken_paths: vec![path],
    });

    assert_eq!(json!(from_value::<RouterStatusShape>(sent.clone()).unwrap()), sent);
}

#[test]
fn generated_file_is_current() {
    Declarations::default()
        .with::<api::AppPage>()
        .with::<api::Apply>()
        .with::<api::Explanation>()
        .with::<api::NetworkStatus>()
        .with::<api::PlanSummary>()
        .with::<api::Remove>()
        .with::<api::Replace>()
        .with::<api::Restart>()
        .with::<api::Rollback>()
        .with::<api::Scale>()
        .with::<api::SecretUse>()
        .with::<api::Version>()
        .with::<api::Volume>()
        .with::<backup::BackupOverview>()
        .with::<masters_backup::MastersBackup>()
        .with::<project::Project>()
        .with::<routing::Overview>()
        .with::<routing::TrafficHistory>()
        .with::<DeploymentPlan>()
        .with::<Detail>()
        .assert_recorded("apps.ts");
}
