//! Packages of stateful services.

use mezzo_services_core::{Files, Package};

/// Parses a manifest. Templates are not rendered, because their memory has no limit; only trusted
/// users may upload them.
pub(crate) fn manifests(data: &[u8]) {
    let text = String::from_utf8_lossy(data).into_owned();
    let _ = Package::try_from(Files::from([("package.yaml".to_owned(), text)]));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../frameworks/services/core/tests/engine/package.yaml").into()]
}
