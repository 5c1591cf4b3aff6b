//! Tables that fit into 100 columns.

use super::{terminal, truncated};

/// Maximum length of a line in characters.
const LINE_CHARS_MAX: usize = 100;
const GAP: &str = "  ";
const DETAILS: &str = "DETAILS";

/// A row of a narrow table.
pub(crate) struct NarrowRow<const N: usize> {
    pub(crate) cells: [String; N],
    /// Free text for the last column. It gets an indented line of its own if it does not fit beside
    /// the cells.
    pub(crate) details: String,
}

/// Formats a table. Omits the empty columns, and shortens the widest columns if that is not enough.
pub(crate) fn table<const N: usize>(headings: [&str; N], rows: &[NarrowRow<N>]) -> String {
    let has_details = rows.iter().any(|row| !row.details.is_empty());
    let last_heading = if has_details { DETAILS } else { "" };
    let widths = widths(headings, rows, LINE_CHARS_MAX - last_heading.len());
    let head = NarrowRow { cells: headings.map(str::to_owned), details: last_heading.to_owned() };
    std::iter::once(&head).chain(rows).map(|row| format_row(row, widths)).collect()
}

/// Returns the width of each column, or 0 for an omitted column. The widths and gaps add up to at
/// most `total`.
fn widths<const N: usize>(headings: [&str; N], rows: &[NarrowRow<N>], total: usize) -> [usize; N] {
    let mut widths = std::array::from_fn(|column| {
        let cells = rows.iter().map(|row| terminal::escape_name(&row.cells[column]));
        match cells.map(|cell| cell.chars().count()).max() {
            Some(0) => 0,
            longest => longest.unwrap_or(0).max(headings[column].len()).min(total),
        }
    });

    let needed = widths.iter().filter(|&&width| width > 0).map(|width| width + GAP.len()).sum();
    for _ in total..needed {
        // Users copy the first column into commands, so it may stay twice as wide as other columns.
        let weight = |&column: &usize| if column == 0 { widths[0] / 2 } else { widths[column] };
        let widest = (0..N).max_by_key(weight).unwrap_or(0);
        widths[widest] -= 1;
    }
    widths
}

fn format_row<const N: usize>(row: &NarrowRow<N>, widths: [usize; N]) -> String {
    let mut line = String::new();
    for (cell, width) in row.cells.iter().zip(widths).filter(|&(_, width)| width > 0) {
        line.push_str(&format!("{:width$}{GAP}", fitted(cell, width)));
    }
    let details = fitted(&row.details, LINE_CHARS_MAX - GAP.len());
    if line.chars().count() + details.chars().count() > LINE_CHARS_MAX {
        line = format!("{}\n{GAP}", line.trim_end());
    }
    line.push_str(&details);
    format!("{}\n", line.trim_end())
}

/// Escapes `text`, and shortens it to `width` characters.
fn fitted(text: &str, width: usize) -> String {
    let escaped = terminal::escape_name(text);
    let fits = escaped.chars().count() <= width;
    truncated(&escaped, if fits { width } else { width - 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADINGS: [&str; 3] = ["TASK", "NAME", "STATE"];

    fn row(cells: [&str; 3], details: &str) -> NarrowRow<3> {
        NarrowRow { cells: cells.map(str::to_owned), details: details.to_owned() }
    }

    #[test]
    fn omits_empty_columns_and_moves_long_details() {
        let long = "x".repeat(90);
        let rows = [row(["a", "", "failed"], "exit 1"), row(["b", "", "waiting"], &long)];
        assert_eq!(
            table(HEADINGS, &rows),
            format!("TASK  STATE    DETAILS\na     failed   exit 1\nb     waiting\n  {long}\n")
        );
        assert_eq!(table(HEADINGS, &[]), "TASK  NAME  STATE\n");
    }

    #[test]
    fn long_and_hostile_cells_fit_and_spare_short_cells() {
        let long = "é\n\u{1b}".repeat(200);
        let text = table(HEADINGS, &[row([&long, &long, "running"], &long)]);
        assert_eq!(text.lines().count(), 3, "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= LINE_CHARS_MAX), "{text}");
        assert!(text.contains("…  running") && !text.contains('\u{1b}'), "{text}");
    }
}
