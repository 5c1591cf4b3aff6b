//! Compose files, which a developer takes from other people's repositories.

use mezzo_apps_compose::{Options, translate, yaml_documents};
use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::{Parser, Settings};
use serde_json::json;

/// A file yields messages and definitions, and the same definitions each time. Several documents
/// are merged.
pub(crate) fn files(data: &[u8]) {
    let Ok(documents) = yaml_documents(&String::from_utf8_lossy(data)) else { return };
    let options = Options {
        directory: "/nonexistent/checkout/shop".into(),
        environment: [("FROM_SHELL".to_owned(), "shell".to_owned())].into(),
        ..Options::default()
    };

    let translation = translate(documents.clone(), &options);
    let _ = (translation.messages.error_lines(), translation.messages.warning_lines());
    assert_eq!(translate(documents, &options).definitions, translation.definitions);

    let definitions = json!(translation.definitions);
    let _ = Parser::new(&Settings::default(), &None).apply(definitions, ApplyMode::Replace);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        include_str!("../../../examples/shop/compose.yaml"),
        include_str!("../../e2e/compose/files/anchors.yaml"),
        include_str!("../../e2e/compose/files/commands.yaml"),
        include_str!("../../e2e/compose/files/configs.yaml"),
        include_str!("../../e2e/compose/files/dependencies.yaml"),
        include_str!("../../e2e/compose/files/extensions.yaml"),
        include_str!("../../e2e/compose/files/health.yaml"),
        include_str!("../../e2e/compose/files/interpolation.yaml"),
        include_str!("../../e2e/compose/files/mounts_long.yaml"),
        include_str!("../../e2e/compose/files/mounts_short.yaml"),
        include_str!("../../e2e/compose/files/networks.yaml"),
        include_str!("../../e2e/compose/files/parameters.yaml"),
        include_str!("../../e2e/compose/files/ports_long.yaml"),
        include_str!("../../e2e/compose/files/ports_short.yaml"),
        include_str!("../../e2e/compose/files/resources.yaml"),
        include_str!("../../e2e/compose/files/secrets.yaml"),
        include_str!("../../e2e/compose/files/swarm.yaml"),
        "services: {a: {image: a, ports: ['80:80'], sysctls: [kernel.sem=1]}, b: {extends: a}}\n\
         ---\nservices: {a: {ports: !override [81], sysctls: !reset []}}",
    ];
    seeds.map(Vec::from).into()
}
