//! The types from which `web/src/generated/services.ts` is generated.

use mezzo_tests_typescript::Declarations;

use crate::api::{Endpoints, ServiceStatus};

#[test]
fn generated_file_is_current() {
    Declarations::default()
        .with::<Endpoints>()
        .with::<ServiceStatus>()
        .assert_recorded("services.ts");
}
