//! The types from which `web/src/generated/notifications.ts` is generated.

use mezzo_tests_typescript::Declarations;

use crate::api::{NewTarget, TargetStatus};

#[test]
fn generated_file_is_current() {
    Declarations::default()
        .with::<NewTarget>()
        .with::<TargetStatus>()
        .assert_recorded("notifications.ts");
}
