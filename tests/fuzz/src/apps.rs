//! Definitions of apps, jobs and groups.

use mezzo_apps_model::api::ApplyMode;
use mezzo_apps_model::{App, Launch, Parser, PathId, Settings};
use serde_json::{Value, json};

/// An accepted app yields a task, can be stored, and is unchanged when a client writes it back.
pub(crate) fn definitions(data: &[u8]) {
    let Ok(body) = serde_json::from_slice::<Value>(data) else { return };
    let settings = Settings::default();
    let parser = Parser::new(&settings, &None);
    let _ = parser.group(&PathId::root(), body.clone());

    for app in parser.apply(body.clone(), ApplyMode::Replace).unwrap_or_default().apps {
        let host_ports = (31_000..).take(app.demand().ports.len()).collect();
        let launch = Launch { host_ports, ..Launch::default() };
        if app.is_pod() {
            let _ = app.task_group(&launch, str::to_owned);
            let _ = app.to_pod_json(true);
        } else {
            let _ = app.task_info(&launch);
        }

        let stored = serde_json::from_value::<App>(json!(app)).ok();
        assert_eq!(stored.as_ref(), Some(&app));
        let parser = Parser::new(&settings, &stored);
        let _ = parser.update(Some(&app.id), body.clone());
        assert_eq!(parser.replace(None, app.to_json(false).into()), Ok(app));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        include_str!("../../../frameworks/apps/model/tests/definitions/complete.json"),
        r#"{"id":"a","ports":[0,80],"uris":["b.zip"],"container":{"docker":{"image":"c","network":"BRIDGE","portMappings":[{}]}}}"#,
        r#"{"id":"a","cmd":"bc","ipAddress":{"networkName":"d","discovery":{"ports":[{"number":53}]}}}"#,
        r#"{"id":"a","enforceRole":true,"groups":[{"id":"b","dependencies":["../c"],"apps":[{"id":"d","args":["e"]}]}]}"#,
        r#"{"id":"a","cmd":"bc","mezzo":{"job":{"timeout":"5m","schedule":{"cron":"*/5 1-3,7 L * FRI#2","timeZone":"CET"}}}}"#,
        r#"{"id":"a","scheduling":{"placement":{"constraints":[{"fieldName":"b","operator":"UNIQUE"}]}},"volumes":[{"name":"c"}],
            "containers":[{"name":"d","image":{"id":"e"},"endpoints":[{"name":"f"}],"healthCheck":{"tcp":{"endpoint":"f"}},
            "volumeMounts":[{"name":"c","mountPath":"/g"}]}]}"#,
    ];
    seeds.map(Vec::from).into()
}
