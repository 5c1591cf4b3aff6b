//! Hidden values.

use mezzo_apps_model::{App, AppChange, FieldChange};
use mezzo_free_text::Values;
use serde_json::{Value, json};

use crate::{define, paths, replace};

/// Returns a definition with `text` in each kind of free text. No valid definition has all kinds.
fn planted(text: &str) -> App {
    let exec = json!({ "command": { "argv": [text] } });
    let definition = json!({
        "cmd": text, "args": [text], "env": { "A": text }, "fetch": [{ "uri": text }],
        "healthChecks": [{ "command": { "value": text } }], "check": { "exec": exec },
        "container": {
            "docker": { "parameters": [{ "key": "env", "value": text }] },
            "volumes": [{ "external": { "options": { "dvdi/key": text } } }],
        },
        "containers": [{
            "exec": { "command": { "shell": text } }, "environment": { "A": text },
            "artifacts": [{ "uri": text }], "healthCheck": { "exec": exec }, "check": { "exec": exec },
        }],
        "mezzo": {
            "files": [{ "path": "a", "content": text }], "preStop": { "command": text },
            "volumes": [{ "name": "v", "path": "v", "delivery": { "files": [{ "path": "a", "content": text }] } }],
        },
    });
    serde_json::from_value(definition).unwrap()
}

#[test]
fn hides_all_free_text_and_nothing_else() {
    assert_eq!(*Values::Hidden.of(&planted("hunter2")), planted("(hidden)"));
}

#[test]
fn change_names_hidden_fields_without_their_values() {
    let new = planted("hunter2");
    let fields = |old: &App, values| AppChange::between(Some(old), &new, values).fields;

    let old = planted("hunter1");
    let hidden = fields(&old, Values::Hidden);
    assert_eq!(hidden.len(), fields(&old, Values::Shown).len());
    assert!(hidden.iter().all(FieldChange::is_hidden));

    // A list of another length is quoted as a whole.
    assert!(!json!(fields(&App::default(), Values::Hidden)).to_string().contains("hunter"));
}

#[test]
fn refuses_definition_with_placeholder() {
    let update = define(&json!({}), &json!({ "fetch": [{ "uri": "(hidden)" }] }));
    assert_eq!(paths(update.unwrap_err()), ["/fetch(0)/uri"]);

    let container = json!({ "name": "a", "exec": { "command": { "shell": "(hidden)" } } });
    let pod = replace(None, json!({ "id": "/pod", "containers": [container] }));
    assert_eq!(paths(pod.unwrap_err()), ["/containers(0)/exec/command/shell"]);

    assert!(define(&json!({ "cmd": "echo '(hidden)'" }), &Value::Null).is_ok());
}
