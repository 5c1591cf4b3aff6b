//! The result of a query. It is encoded once, and shared by all tabs with that query.

use foldhash::HashMap;
use mezzo_types::Quantities;
use serde_json::Value;

/// Maximum length of a name or message in a list. Frameworks choose these texts, which can be very long.
const TEXT_BYTES_MAX: usize = 256;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// A JSON text, which a tab always receives in full.
    Whole(String),
    Window {
        total: usize,
        sortable: bool,
        rows: Vec<Row>,
    },
}

/// A row and its key, both as JSON texts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Row {
    key: String,
    json: String,
}

impl Content {
    /// Encodes a window. Each row is an object with the text field `key`.
    pub(crate) fn window(total: usize, sortable: bool, rows: Vec<Value>) -> Self {
        let mut uses = HashMap::<String, usize>::default();
        let encode = |mut row: Value| {
            let key = row["key"].as_str().unwrap_or_default();
            // A framework can reuse the id of a task that has ended.
            let earlier = *uses.entry(key.to_owned()).and_modify(|count| *count += 1).or_default();
            if earlier > 0 {
                row["key"] = format!("{key}/{earlier}").into();
            }
            Row { key: row["key"].to_string(), json: row.to_string() }
        };
        Self::Window { total, sortable, rows: rows.into_iter().map(encode).collect() }
    }

    /// Returns the JSON text for a tab whose previous message described `known`.
    pub(crate) fn update(&self, known: Option<&Self>) -> String {
        let (total, sortable, rows) = match self {
            Self::Whole(json) => return json.clone(),
            Self::Window { total, sortable, rows } => (total, sortable, rows),
        };
        let known: HashMap<&str, &Row> = match known {
            Some(Self::Window { rows, .. }) => rows.iter().map(|row| (&*row.key, row)).collect(),
            _ => HashMap::default(),
        };
        let keys = Vec::from_iter(rows.iter().map(|row| &*row.key)).join(",");
        let changed = rows.iter().filter(|row| known.get(&*row.key) != Some(row));
        let changed = Vec::from_iter(changed.map(|row| &*row.json)).join(",");
        format!(r#"{{"total":{total},"sortable":{sortable},"keys":[{keys}],"rows":[{changed}]}}"#)
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Whole(json) => json.len(),
            Self::Window { rows, .. } => {
                rows.iter().map(|row| row.key.len() + row.json.len()).sum()
            }
        }
    }
}

/// Returns the beginning of a name or message.
pub(crate) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Returns an object with the amount of each resource.
pub(crate) fn amounts(quantities: &Quantities) -> Value {
    quantities.iter().map(|(name, amount)| (name.as_str(), amount.to_f64())).collect()
}
