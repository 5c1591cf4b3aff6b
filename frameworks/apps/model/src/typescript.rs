//! The types from which `web/src/generated/apps.ts` is generated.

use mezzo_tests_typescript::Declarations;

use crate::{DeploymentPlan, Detail, api, backup, project, routing};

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

#[test]
fn generated_file_is_current() {
    Declarations::default()
        .with::<api::AppPage>()
        .with::<api::Apply>()
        .with::<api::Explanation>()
        .with::<api::NetworkStatus>()
        .with::<api::PinnedInstance>()
        .with::<api::Plan>()
        .with::<api::Replace>()
        .with::<api::Restart>()
        .with::<api::Rollback>()
        .with::<api::SecretUse>()
        .with::<api::Volume>()
        .with::<backup::SetBackups>()
        .with::<project::Project>()
        .with::<routing::TrafficHistory>()
        .with::<DeploymentPlan>()
        .with::<Detail>()
        .assert_recorded("apps.ts");
}
