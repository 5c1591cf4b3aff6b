//! Selects the rows of a window. Only these rows are sorted completely, and only these rows are
//! built.

use std::cmp::Ordering;

use mezzo_types::Quantities;
use serde::Serialize;

use crate::content::Content;
use crate::query::{Column, Window};

pub(super) struct Selection<R> {
    /// Number of rows that match the filter.
    pub(super) total: usize,
    pub(super) sortable: bool,
    pub(super) rows: Vec<R>,
}

/// A row's value in the column that orders the table.
#[derive(Clone, Copy)]
pub(super) enum SortKey<'a> {
    Number(f64),
    Text(&'a str),
    /// A role, which its subroles follow directly.
    Path(&'a str),
}

impl SortKey<'_> {
    /// Returns the amount of a column's resource.
    pub(super) fn amount(column: Column, quantities: &Quantities) -> Self {
        let name = match column {
            Column::Mem => "mem",
            Column::Disk => "disk",
            _ => "cpus",
        };
        Self::Number(quantities.get(&name.into()).to_f64())
    }

    fn compare(self, other: Self) -> Ordering {
        match (self, other) {
            (Self::Number(left), Self::Number(right)) => left.total_cmp(&right),
            (Self::Text(left), Self::Text(right)) => left.cmp(right),
            (Self::Path(left), Self::Path(right)) => left.split('/').cmp(right.split('/')),
            _ => Ordering::Equal,
        }
    }
}

impl<R: Serialize> Selection<R> {
    /// Selects from the `items` that match the window's filter. `key` returns an item's value in a
    /// column, and its id. The id orders equal values, so that rows keep their places between
    /// updates.
    pub(super) fn new<'a, T: 'a, Id: Ord>(
        window: &Window,
        items: impl IntoIterator<Item = &'a T>,
        key: impl Fn(&'a T, Column) -> (SortKey<'a>, Id),
        row: impl Fn(&'a T) -> R,
    ) -> Self {
        let order = window.order();
        let mut keyed = Vec::from_iter(items.into_iter().map(|item| (key(item, order.by), item)));
        let compare = |(left, _): &((SortKey<'a>, Id), &T),
                       (right, _): &((SortKey<'a>, Id), &T)| {
            let by_value = left.0.compare(right.0);
            let by_value = if order.descending { by_value.reverse() } else { by_value };
            by_value.then_with(|| left.1.cmp(&right.1))
        };

        // Sort only the rows of the window.
        let total = keyed.len();
        if window.end() < total {
            keyed.select_nth_unstable_by(window.end(), compare);
            keyed.truncate(window.end());
        }
        let first = keyed.len().min(window.first as usize);
        if first < keyed.len() {
            keyed.select_nth_unstable_by(first, compare);
        }
        keyed[first..].sort_unstable_by(compare);

        Self {
            total,
            sortable: true,
            rows: keyed[first..].iter().map(|(_, item)| row(item)).collect(),
        }
    }

    pub(super) fn encode(self, key_of: fn(&mut R) -> &mut String) -> Content {
        Content::window(self.total, self.sortable, self.rows, key_of)
    }
}
