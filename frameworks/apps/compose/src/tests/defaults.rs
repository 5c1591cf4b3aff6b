//! The table of defaults in new services, and in a service that Mezzo 0.3 has stored.

use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::defaults::DefaultSet;
use mezzo_apps_model::{App, Parser, Settings};
use serde_json::json;

use super::{apps, read};

/// The source of `stored_by_0_3.json`. `KEYS` stands for further keys.
const FILE: &str = "
volumes: {media: }
services:
  web:
    {image: web, expose: [80], volumes: ['media:/data'], deploy: {replicas: 2, KEYS},
     x-mezzo: {routes: [shop.test]}}";

#[test]
fn new_replicas_with_a_volume_get_time_to_save_and_start_first_unless_the_file_objects() {
    for (text, starts_first) in [
        (FILE.replace("KEYS", ""), true),
        (FILE.replace("KEYS", "update_config: {order: stop-first}"), false),
        (FILE.replace("KEYS", "").replace("routes", "stopFirst: 1, routes"), false),
    ] {
        let app = apps(&read(&text)).remove(0);

        assert_eq!(app.task_kill_grace_period_seconds, Some(30));
        assert_eq!(app.writes_mounts_alone(), !starts_first, "{text}");
        assert_eq!(app.stop_first_count().is_none(), starts_first, "{text}");
    }
}

#[test]
fn unchanged_file_changes_no_service_of_0_3() {
    let stored: App = serde_json::from_str(include_str!("stored_by_0_3.json")).unwrap();
    let definitions = json!(read(&FILE.replace("KEYS", "")).definitions);

    let settings = Settings::default();
    let catalog = Some(stored.clone());
    let parser = Parser::new(&settings, &catalog).with_defaults(DefaultSet::Compose);
    let app = parser.apply(definitions, ApplyMode::Replace).unwrap().apps.remove(0);

    assert!(app.same_definition(&stored), "{app:#?}");
    assert!(app.writes_mounts_alone());
}
