//! The result of a query. It is encoded once, and shared by all tabs with that query.

use foldhash::HashMap;
use indexmap::IndexMap;
use mezzo_types::Quantities;
use serde::{Serialize, Serializer};

/// Maximum length of a name or message in a list. Frameworks choose these texts, which can be very
/// long.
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

/// Scalar resources as an object. `mem` and `disk` are in MiB, and an absent name means 0.
#[cfg_attr(test, derive(ts_rs::TS), ts(type = "Partial<Record<string, number>>"))]
pub(crate) struct Amounts(pub(crate) Quantities);

/// Labels or attributes as an object that keeps their order.
#[cfg_attr(test, derive(ts_rs::TS), ts(type = "Record<string, string>"))]
pub(crate) struct Labels(pub(crate) IndexMap<String, String>);

impl Content {
    /// Encodes a window, and makes the keys of its rows unique. `key_of` returns a row's field
    /// `key`.
    pub(crate) fn window<R: Serialize>(
        total: usize,
        sortable: bool,
        rows: Vec<R>,
        key_of: fn(&mut R) -> &mut String,
    ) -> Self {
        let mut uses = HashMap::<String, usize>::default();
        let rows = rows.into_iter().map(|mut row| {
            let key = key_of(&mut row);
            // A framework can reuse the id of a task that has ended.
            let earlier = *uses.entry(key.clone()).and_modify(|count| *count += 1).or_default();
            if earlier > 0 {
                *key = format!("{key}/{earlier}");
            }
            Row { key: encode(key), json: encode(&row) }
        });
        Self::Window { total, sortable, rows: rows.collect() }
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

impl Serialize for Amounts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, amount)| (name.as_str(), amount.to_f64())))
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(&self.0)
    }
}

/// Returns the beginning of a name or message.
pub(crate) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Returns the JSON text of an answer.
pub(crate) fn encode(answer: &impl Serialize) -> String {
    serde_json::to_string(answer).expect("the keys of all answers are texts")
}
