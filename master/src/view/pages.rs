//! Paged copy-on-write lists. Each page caches its encodings until it changes.
//!
//! A list is a two-level tree. Cloning half a million entries copies a few hundred pointers. A
//! change copies one page, and only if a reader still holds the old page.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::scan::put_field_header;

/// Number of entries per page. A page is small enough to encode again cheaply after a change, and
/// large enough to be worth its own write to the socket.
const ENTRIES_PER_PAGE: usize = 64;
/// Number of pages per [`Node`]. A list groups its pages into nodes, so that cloning the list
/// copies only one pointer per node.
const PAGES_PER_NODE: usize = 64;

/// Output format of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// The v1 protobuf encoding, as fields of the enclosing message.
    Protobuf,
    /// The JSON encoding of the v1 API. Each entry of the list is one element of a JSON array.
    Json,
    /// JSON of `/state`.
    Legacy,
    /// JSON of `/state-summary`.
    Summary,
    /// JSON of `/slaves`.
    Full,
}

pub(super) const FORMS: usize = 5;

/// An element of a list. Must be cheap to clone.
pub(super) trait Entry: Clone {
    /// Returns the protobuf encoding. An entry either encodes itself into the empty buffer
    /// `scratch`, or returns an encoding that it already holds.
    fn protobuf<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8];
    /// Appends the entry's JSON in this form. Appends nothing if the form does not include this
    /// kind of entry.
    fn json(&self, form: Form, out: &mut Vec<u8>);
}

#[derive(Debug)]
pub(super) struct Page<T> {
    entries: Vec<T>,
    version: u64,
    encoded: Mutex<[Option<Bytes>; FORMS]>,
}

impl<T: Clone> Clone for Page<T> {
    /// Copies the entries but not the cached encodings, because a page is cloned only when it is
    /// about to change.
    fn clone(&self) -> Self {
        Page::new(self.entries.clone())
    }
}

impl<T> Page<T> {
    fn new(entries: Vec<T>) -> Self {
        Page { entries, version: new_version(), encoded: Mutex::new([const { None }; FORMS]) }
    }

    /// Returns a number that identifies this page and its current content, as a key for the caches
    /// of readers.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn entries(&self) -> &[T] {
        &self.entries
    }

    fn entries_mut(&mut self) -> &mut Vec<T> {
        self.version = new_version();
        *self.encoded.get_mut() = [const { None }; FORMS];
        &mut self.entries
    }
}

fn new_version() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl<T: Entry> Page<T> {
    /// Returns the cached encoding of all entries. In protobuf, each entry is a field with the tag
    /// `number`. In JSON, the entries are separated by commas.
    pub(super) fn encoded(&self, form: Form, number: u32) -> Bytes {
        let mut encoded = self.encoded.lock();
        let cached = &mut encoded[form as usize];
        cached.get_or_insert_with(|| encode(&self.entries, form, number)).clone()
    }
}

fn encode<T: Entry>(entries: &[T], form: Form, number: u32) -> Bytes {
    let mut out = Vec::new();
    if form == Form::Protobuf {
        let mut scratch = Vec::new();
        for entry in entries {
            scratch.clear();
            let message = entry.protobuf(&mut scratch);
            put_field_header(&mut out, number, message.len());
            out.extend_from_slice(message);
        }
    } else {
        for entry in entries {
            if !out.is_empty() {
                out.push(b',');
            }
            entry.json(form, &mut out);
        }
    }

    // The buffer stays in the page's cache for a long time, so release its spare capacity.
    out.shrink_to_fit();
    out.into()
}

#[derive(Debug)]
struct Node<T> {
    pages: Vec<Arc<Page<T>>>,
}

impl<T> Clone for Node<T> {
    fn clone(&self) -> Self {
        Node { pages: self.pages.clone() }
    }
}

/// An unordered list. Removing an entry moves the last entry into its place.
#[derive(Debug)]
pub(super) struct Pages<T> {
    nodes: Vec<Arc<Node<T>>>,
    len: usize,
}

impl<T> Default for Pages<T> {
    fn default() -> Self {
        Pages { nodes: Vec::new(), len: 0 }
    }
}

impl<T> Clone for Pages<T> {
    fn clone(&self) -> Self {
        Pages { nodes: self.nodes.clone(), len: self.len }
    }
}

impl<T: Clone> FromIterator<T> for Pages<T> {
    fn from_iter<I: IntoIterator<Item = T>>(entries: I) -> Self {
        let mut pages = Pages::default();
        for entry in entries {
            pages.push(entry);
        }
        pages
    }
}

impl<T: Clone> Pages<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, index: usize) -> Option<&T> {
        let page = self
            .nodes
            .get(index / (ENTRIES_PER_PAGE * PAGES_PER_NODE))?
            .pages
            .get(index / ENTRIES_PER_PAGE % PAGES_PER_NODE)?;
        page.entries.get(index % ENTRIES_PER_PAGE)
    }

    /// Returns an entry for modification and invalidates its page's encodings.
    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.page_mut(index)?.get_mut(index % ENTRIES_PER_PAGE)
    }

    fn page_mut(&mut self, index: usize) -> Option<&mut Vec<T>> {
        let node = Arc::make_mut(self.nodes.get_mut(index / (ENTRIES_PER_PAGE * PAGES_PER_NODE))?);
        Some(
            Arc::make_mut(node.pages.get_mut(index / ENTRIES_PER_PAGE % PAGES_PER_NODE)?)
                .entries_mut(),
        )
    }

    /// Appends an entry and returns its index.
    pub(super) fn push(&mut self, entry: T) -> usize {
        let index = self.len;
        if index.is_multiple_of(ENTRIES_PER_PAGE * PAGES_PER_NODE) {
            self.nodes.push(Arc::new(Node { pages: Vec::new() }));
        }
        if index.is_multiple_of(ENTRIES_PER_PAGE)
            && let Some(node) = self.nodes.last_mut()
        {
            Arc::make_mut(node)
                .pages
                .push(Arc::new(Page::new(Vec::with_capacity(ENTRIES_PER_PAGE))));
        }

        if let Some(page) = self.page_mut(index) {
            page.push(entry);
        }
        self.len += 1;
        index
    }

    /// Removes an entry and moves the last entry into its place.
    pub(super) fn swap_remove(&mut self, index: usize) -> Option<T> {
        let last = self.len.checked_sub(1).filter(|last| index <= *last)?;
        let moved = self.page_mut(last)?.pop()?;
        self.len = last;

        if last.is_multiple_of(ENTRIES_PER_PAGE) {
            if let Some(node) = self.nodes.last_mut() {
                Arc::make_mut(node).pages.pop();
            }
            if last.is_multiple_of(ENTRIES_PER_PAGE * PAGES_PER_NODE) {
                self.nodes.pop();
            }
        }

        if index == last {
            return Some(moved);
        }
        Some(std::mem::replace(self.get_mut(index)?, moved))
    }

    pub(super) fn pages(&self) -> impl Iterator<Item = &Arc<Page<T>>> {
        self.nodes.iter().flat_map(|node| &node.pages)
    }

    /// Evicts the cached encodings in one output format.
    pub(super) fn evict(&self, form: Form) {
        for page in self.pages() {
            let mut encoded = page.encoded.lock();
            encoded[form as usize] = None;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages().flat_map(|page| &page.entries)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone, PartialEq)]
    struct Number(u32);

    impl Entry for Number {
        fn protobuf<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8] {
            scratch.extend_from_slice(&self.0.to_le_bytes());
            scratch
        }

        fn json(&self, _: Form, out: &mut Vec<u8>) {
            out.extend_from_slice(self.0.to_string().as_bytes());
        }
    }

    fn text(pages: &Pages<Number>) -> String {
        let parts: Vec<String> = pages
            .pages()
            .map(|page| String::from_utf8_lossy(&page.encoded(Form::Json, 0)).into_owned())
            .collect();
        parts.join(",")
    }

    #[derive(Debug, Clone)]
    enum Action {
        Push(u32),
        Set(usize, u32),
        Remove(usize),
        Read,
    }

    fn action() -> impl Strategy<Value = Action> {
        prop_oneof![
            4 => any::<u32>().prop_map(Action::Push),
            2 => (any::<usize>(), any::<u32>())
                .prop_map(|(index, value)| Action::Set(index, value)),
            3 => any::<usize>().prop_map(Action::Remove),
            1 => Just(Action::Read),
        ]
    }

    proptest! {
        #[test]
        fn pages_behave_like_vec(
            start in 0..(2 * ENTRIES_PER_PAGE * PAGES_PER_NODE + 3),
            acts in proptest::collection::vec(action(), 0..200),
        ) {
            let mut model: Vec<u32> = (0..start as u32).collect();
            let mut pages = Pages::default();
            for value in &model {
                pages.push(Number(*value));
            }

            let mut held: Vec<(Pages<Number>, Vec<u32>)> = Vec::new();
            for act in acts {
                match act {
                    Action::Push(value) => {
                        prop_assert_eq!(pages.push(Number(value)), model.len());
                        model.push(value);
                    }
                    Action::Set(index, value) if !model.is_empty() => {
                        let index = index % model.len();
                        *pages.get_mut(index).expect("the entry should exist") = Number(value);
                        model[index] = value;
                    }
                    Action::Remove(index) if !model.is_empty() => {
                        let index = index % model.len();
                        let taken = pages.swap_remove(index).expect("the entry should exist");
                        prop_assert_eq!(taken.0, model.swap_remove(index));
                    }
                    Action::Read => held.push((pages.clone(), model.clone())),
                    _ => prop_assert!(pages.swap_remove(0).is_none()),
                }
                prop_assert_eq!(pages.len(), model.len());
            }
            held.push((pages.clone(), model));

            // Check that later changes have not affected the entries and encodings of earlier
            // clones.
            for (pages, model) in held {
                prop_assert_eq!(pages.iter().map(|n| n.0).collect::<Vec<_>>(), model.clone());
                let expected: Vec<String> = model.iter().map(u32::to_string).collect();
                prop_assert_eq!(text(&pages), expected.join(","));
                prop_assert!(pages.get(model.len()).is_none());
            }
        }
    }

    #[test]
    fn an_encoding_is_kept_until_its_page_changes() {
        let mut pages = Pages::default();
        for value in 0..3 * ENTRIES_PER_PAGE as u32 {
            pages.push(Number(value));
        }
        let encoded = |pages: &Pages<Number>| -> Vec<*const u8> {
            pages.pages().map(|page| page.encoded(Form::Json, 0).as_ptr()).collect()
        };

        let before = encoded(&pages);
        assert_eq!(encoded(&pages), before);

        let snapshot = pages.clone();
        pages.get_mut(ENTRIES_PER_PAGE).expect("the entry should exist").0 = 7;
        let after = encoded(&pages);
        assert_eq!((after[0], after[2]), (before[0], before[2]));
        assert_ne!(text(&pages), text(&snapshot));
        assert_eq!(encoded(&snapshot), before);

        pages.evict(Form::Legacy);
        assert_eq!(encoded(&pages), after);
        pages.evict(Form::Json);
        assert_eq!(text(&pages).len(), text(&snapshot).len() - 1);
    }
}
