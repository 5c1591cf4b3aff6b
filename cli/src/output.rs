//! The output of all commands: tables and sentences for people, or JSON for programs.
//!
//! | module | purpose |
//! |---|---|
//! | `api_json` | the JSON form of the app scheduler's documents |
//! | `failure` | error messages and exit codes |
//! | `findings` | the report of `mezzo status` and `mezzo doctor` |
//! | `json` | `--output json` |
//! | `machines`, `task_names` | the names of machines and tasks |
//! | `narrow` | tables that fit into 100 columns |
//! | `quantity` | amounts of resources, and ages |
//! | `terminal` | escaping of untrusted text |
//! | `completion` | `mezzo completion` |

pub(crate) mod api_json;
pub(crate) mod completion;
pub(crate) mod failure;
pub(crate) mod findings;
pub(crate) mod json;
pub(crate) mod machines;
pub(crate) mod narrow;
pub(crate) mod quantity;
pub(crate) mod task_names;
pub(crate) mod terminal;

use std::io::Write;

use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Table};
pub(crate) use mezzo_text::truncated;
use serde::Serialize;

use self::failure::Failure;

/// Maximum length of a table cell in characters, except in the last column. Every row is padded to
/// the longest cell of each column, so one very long name would otherwise enlarge all rows. Ids
/// have at most 255 bytes, so they fit. A longer text is truncated, and `--output json` shows all
/// of it.
const CELL_CHARS_MAX: usize = 256;

/// Temporary content of the last column while the table is laid out. It marks the end of the other
/// columns' padding, and is then replaced with the real cell.
const PLACEHOLDER: &str = "|";

/// Output format of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Human-readable columns; may change between versions.
    Table,
    /// An array for a list, otherwise an object. Keys are in snake case and name their unit, and
    /// times are RFC 3339.
    Json,
}

impl Format {
    /// Fails for JSON, in a use of a command that would print `text`, such as `a file`.
    pub(crate) fn check_allows(self, text: &str, hint: &str) -> Result<(), Failure> {
        match self {
            Format::Table => Ok(()),
            Format::Json => {
                Err(Failure::new(format!("--output json cannot print {text}")).hint(hint))
            }
        }
    }
}

/// An item of a list. `Serialize` gives its [JSON](json) form.
pub(crate) trait Row: Serialize {
    const HEADINGS: &'static [&'static str];
    /// Headings of the columns that the table omits if all their cells are empty.
    const OPTIONAL_HEADINGS: &'static [&'static str] = &[];

    /// Returns one cell per heading.
    fn cells(&self) -> Vec<String>;
}

/// Prints a list to stdout.
pub(crate) fn print<R: Row>(format: Format, rows: &[R]) -> Result<(), Failure> {
    match format {
        Format::Table => print_text(&table(rows)),
        Format::Json => json::print(&rows),
    }
}

/// Prints a single thing to stdout: a table with one row, or an object.
pub(crate) fn print_one<R: Row>(format: Format, row: R) -> Result<(), Failure> {
    match format {
        Format::Table => print_text(&table(&[row])),
        Format::Json => json::print(&row),
    }
}

/// Prints text to stdout, escaping control characters other than newlines and tabs.
pub(crate) fn print_text(text: &str) -> Result<(), Failure> {
    print_raw(&terminal::escape_lines(text))
}

/// Prints text to stdout without escaping: for scripts, and for text whose escape sequences this
/// program wrote itself.
pub(crate) fn print_raw(text: &str) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()?;
    Ok(())
}

/// Formats the human-readable table that [`print()`] shows.
pub(crate) fn table<R: Row>(rows: &[R]) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_content_arrangement(ContentArrangement::Disabled);

    // The last column needs no padding, so its cells are appended afterwards, in full.
    let mut last_cells = Vec::new();
    for mut cells in lines(rows) {
        last_cells.push(cells.pop().unwrap_or_default());
        let aligned =
            cells.iter().map(|cell| truncated(&terminal::escape_name(cell), CELL_CHARS_MAX));
        table.add_row(aligned.chain([PLACEHOLDER.to_owned()]).collect::<Vec<_>>());
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }

    let mut text = String::new();
    for (line, last) in table.lines().zip(&last_cells) {
        let aligned = line.trim_end().strip_suffix(PLACEHOLDER).unwrap_or_default();
        text.push_str(format!("{aligned}{}", terminal::escape_name(last)).trim_end());
        text.push('\n');
    }
    text
}

/// Returns the headings and the cells of each row, without the unused optional columns.
fn lines<R: Row>(rows: &[R]) -> Vec<Vec<String>> {
    let mut lines = vec![Vec::from_iter(R::HEADINGS.iter().map(|heading| (*heading).to_owned()))];
    lines.extend(rows.iter().map(R::cells));

    for (column, heading) in R::HEADINGS.iter().enumerate().rev() {
        if R::OPTIONAL_HEADINGS.contains(heading)
            && lines[1..].iter().all(|cells| cells[column].is_empty())
        {
            for cells in &mut lines {
                cells.remove(column);
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Item {
        name: String,
        cpus: Option<f64>,
    }

    impl Row for Item {
        const HEADINGS: &'static [&'static str] = &["NAME", "CPUS"];

        fn cells(&self) -> Vec<String> {
            vec![self.name.clone(), self.cpus.map_or("-".to_owned(), |cpus| cpus.to_string())]
        }
    }

    fn items() -> Vec<Item> {
        vec![
            Item { name: "a longer name".to_owned(), cpus: Some(0.5) },
            Item { name: "b\"".to_owned(), cpus: None },
        ]
    }

    #[test]
    fn tables_are_aligned_and_plain() {
        assert_eq!(table(&items()), "NAME           CPUS\na longer name  0.5\nb\"             -\n");
        assert_eq!(table::<Item>(&[]), "NAME  CPUS\n");
    }

    #[test]
    fn names_cannot_control_the_terminal() {
        let name = "a\nforged  1\u{1b}]0;title\u{7}\u{9b}2J".to_owned();
        let items = [Item { name: name.clone(), cpus: None }];
        let table = table(&items);
        let json = json::text(&serde_json::json!(items));
        assert_eq!(table.lines().count(), 2, "{table:?}");
        for text in [&table, &json] {
            assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
        }
        let parsed: serde_json::Value = serde_json::from_str(&json).expect("valid");
        assert_eq!(parsed[0]["name"], name);
    }

    #[test]
    fn long_name_does_not_enlarge_other_rows() {
        let mut items = items();
        items.push(Item { name: "é".repeat(60_000), cpus: None });
        let table = table(&items);
        assert_eq!(table.lines().count(), 4);
        assert!(table.lines().all(|line| line.chars().count() < 2 * CELL_CHARS_MAX));
        assert!(table.ends_with("é…  -\n"), "{table:?}");
    }

    #[test]
    fn last_column_is_not_truncated() {
        let table = table(&[Item { name: "a".to_owned(), cpus: Some(1e300) }]);
        assert_eq!(table, format!("NAME  CPUS\na     1{}\n", "0".repeat(300)));
    }

    #[test]
    fn json_list_has_one_object_on_each_line() {
        let text = json::text(&serde_json::json!(items()));
        assert_eq!(
            text,
            "[\n{\"name\":\"a longer name\",\"cpus\":0.5},\n{\"name\":\"b\\\"\",\"cpus\":null}\n]\n"
        );
        let parsed: serde_json::Value = serde_json::from_str(&text).expect("valid");
        assert_eq!(parsed[1]["name"], "b\"");
        assert_eq!(json::text(&serde_json::json!([])), "[]\n");
    }
}
