//! Requests for the cluster's state.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::message::{Failure, parse};

/// Maximum number of rows in a window: three screens of a very tall display.
const ROWS_MAX: u32 = 500;
/// Maximum length of a search text. Bounds the time for comparing the text with one name.
const TEXT_BYTES_MAX: usize = 255;

/// A valid request for a part of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Query(pub(crate) Subject);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Overview,
    History,
    Map,
    Masters,
    Task(Ids),
    Agent(Ids),
    Framework(Ids),
    Window(Window),
    Search(Filter),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Ids {
    pub(crate) framework_id: String,
    pub(crate) task_id: String,
    pub(crate) agent_id: String,
}

/// A range of the filtered and sorted rows of a table.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub(crate) struct Window {
    pub(crate) table: Table,
    #[serde(default)]
    #[cfg_attr(test, ts(type = "Partial<Filter>", optional))]
    pub(crate) filter: Filter,
    pub(crate) order: Option<Order>,
    pub(crate) first: u32,
    pub(crate) count: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(crate) enum Table {
    Tasks,
    Agents,
    Frameworks,
    Roles,
    Volumes,
    Offers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct Order {
    pub(crate) by: Column,
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub(crate) descending: bool,
}

/// `Cpus`, `Mem` and `Disk` are the allocated amounts. `Disk` is also the size of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(crate) enum Column {
    Time,
    Name,
    State,
    Cpus,
    Mem,
    Disk,
    Tasks,
}

/// A table ignores empty fields, and fields that do not apply to its rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Filter {
    /// Part of an id or a name. For agents also of the zone or of `attribute:value`.
    pub(crate) text: SearchText,
    /// The row's state. For tasks also `active` or `ended`.
    pub(crate) state: Exact,
    pub(crate) framework_id: Exact,
    pub(crate) agent_id: Exact,
    /// Beginning of a task's id.
    pub(crate) id_prefix: String,
    /// A task's name, which finds its earlier runs.
    pub(crate) name: Exact,
    pub(crate) pod: Exact,
    /// Role of a framework, volume or offer.
    pub(crate) role: Exact,
    pub(crate) zone: Exact,
}

/// A value that a field must have. The empty value accepts all rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct Exact(pub(crate) String);

/// A text that a field must contain, ignoring the case of ASCII letters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(from = "String")]
pub(crate) struct SearchText(String);

impl Query {
    /// Parses a request. Returns `None` if the method does not read the cluster's state.
    ///
    /// # Errors
    /// The parameters are invalid.
    pub fn parse(method: &str, params: &Value) -> Result<Option<Self>, Failure> {
        let query = Self(match method {
            "overview" => Subject::Overview,
            "history" => Subject::History,
            "map" => Subject::Map,
            "masters" => Subject::Masters,
            "task" => Subject::Task(parse(params.clone())?),
            "agent" => Subject::Agent(parse(params.clone())?),
            "framework" => Subject::Framework(parse(params.clone())?),
            "window" => Subject::Window(parse(params.clone())?),
            "search" => Subject::Search(parse(params.clone())?),
            _ => return Ok(None),
        });
        match query.rows() {
            0..=ROWS_MAX => Ok(Some(query)),
            count => {
                Err(Failure::invalid(format!("count is {count}, but must be at most {ROWS_MAX}")))
            }
        }
    }

    /// Returns the size of a window, or 1 for another query.
    pub(crate) fn rows(&self) -> u32 {
        if let Subject::Window(window) = &self.0 { window.count } else { 1 }
    }

    /// Returns whether the result depends on the time or on the replicated log, which announce no
    /// changes.
    pub(crate) fn is_sampled(&self) -> bool {
        matches!(self.0, Subject::Overview | Subject::History | Subject::Masters)
    }
}

impl Window {
    /// Returns the requested order, or the table's default.
    pub(crate) fn order(&self) -> Order {
        self.order.unwrap_or(match self.table {
            Table::Tasks | Table::Frameworks | Table::Offers => {
                Order { by: Column::Time, descending: true }
            }
            Table::Agents | Table::Roles | Table::Volumes => {
                Order { by: Column::Name, descending: false }
            }
        })
    }

    /// Returns the position after the window's last row.
    pub(crate) fn end(&self) -> usize {
        self.first.saturating_add(self.count) as usize
    }
}

impl Exact {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn accepts(&self, value: &str) -> bool {
        self.is_empty() || self.0 == value
    }
}

impl From<String> for SearchText {
    fn from(text: String) -> Self {
        Self(text[..text.floor_char_boundary(TEXT_BYTES_MAX)].trim().to_owned())
    }
}

impl SearchText {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_in(&self, fields: &[&str]) -> bool {
        let text = self.0.as_bytes();
        let mut parts = fields.iter().flat_map(|field| field.as_bytes().windows(text.len()));
        self.is_empty() || parts.any(|part| part.eq_ignore_ascii_case(text))
    }
}
