//! The types from which `web/src/generated/apps.ts` is generated.

use mezzo_tests_typescript::Declarations;

use crate::{DeploymentPlan, Detail, api, routing};

/// Stands for [`crate::RouteProtocol`], whose crate does not derive `TS`.
#[derive(ts_rs::TS)]
#[ts(type = r#""http" | "https" | "grpc" | "tcp""#)]
pub(crate) struct RouteProtocol;

#[test]
fn generated_file_is_current() {
    Declarations::default()
        .with::<api::AppPage>()
        .with::<api::Apply>()
        .with::<api::Explanation>()
        .with::<api::NetworkStatus>()
        .with::<api::PinnedInstance>()
        .with::<api::Plan>()
        .with::<api::Restart>()
        .with::<api::Rollback>()
        .with::<api::SecretUse>()
        .with::<routing::TrafficHistory>()
        .with::<DeploymentPlan>()
        .with::<Detail>()
        .assert_recorded("apps.ts");
}
