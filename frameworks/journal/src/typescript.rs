//! The types from which `web/src/generated/journal.ts` is generated.

use mezzo_tests_typescript::Declarations;

#[test]
fn generated_file_is_current() {
    Declarations::default().with::<crate::Page>().assert_recorded("journal.ts");
}
