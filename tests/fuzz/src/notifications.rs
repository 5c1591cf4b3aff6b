//! The templates of notifications, which every developer can write.

use mezzo_apps_notifications::{Message, TargetId, render};
use mezzo_types::Now;

/// Checks that a template neither panics nor exhausts the memory.
pub(crate) fn templates(data: &[u8]) {
    let target = TargetId::new(None, "ops").expect("the name should be valid");
    let message = Message::sample(&target, Now::default());
    _ = render(&String::from_utf8_lossy(data), &message);
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let templates = [
        r#"{"content": "{{ target|upper }}: {{ text[:100] }}"}"#,
        "[{% for entry in entries if entry.problem %}{{ entry|tojson }},{% endfor %} 0]",
        "{{ text|indent(99999999999) }}",
        "{{ entries|tojson(indent=99999999999) }}",
        "{{ entries|slice(99999999999) }}",
        "{{ entries|batch(99999999999, 0) }}",
        "{{ entries * 99999999999 }}",
        "{{ [[entries * 999] * 999] * 999 }}",
        "{{ '%99999999999s'|format(text) }}",
        "{{ (text * 999)|replace('', text * 999) }}",
    ];
    templates.map(Vec::from).into()
}
