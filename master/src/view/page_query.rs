//! Validation of `ListPage` requests, and the format of page tokens.
//!
//! A token holds the name of the call and the key of the last object that the caller has received.
//! The master therefore keeps no state for a caller, and a token stays valid after a leader change.
//! Tokens need no signature: a forged token only moves the start of a page, and every page is
//! filtered by the caller's permissions.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mezzo_proto::v1::master::call::Type;
use mezzo_proto::v1::master::{Call, ListPageRequest};

use super::snapshot::Read;

/// Number of objects per page if the request names no size. The same as the default `limit` of
/// `/tasks`.
const PAGE_SIZE_DEFAULT: usize = 100;
/// Maximum number of objects per page. Bounds the memory that selecting a page takes.
const PAGE_SIZE_MAX: usize = 1000;

/// Position of an object in its list: the id of the framework or agent, then the id of the task or
/// an empty string.
pub(super) type Key<'a> = (&'a str, &'a str);

/// Reason why a `ListPage` request is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PageError {
    #[error(
        "call {0} does not support pagination: call.type must be GET_TASKS, GET_FRAMEWORKS or \
         GET_AGENTS"
    )]
    UnsupportedCall(&'static str),
    #[error(
        "invalid page_token: must be the next_page_token of an earlier {0} page; omit page_token \
         to get the first page"
    )]
    InvalidToken(&'static str),
}

/// A list that can be read in pages.
#[derive(Debug, Clone, Copy)]
pub(super) enum ListKind {
    Tasks,
    Frameworks,
    Agents,
}

impl ListKind {
    pub(super) fn read(self) -> Read {
        match self {
            ListKind::Tasks => Read::Tasks,
            ListKind::Frameworks => Read::Frameworks,
            ListKind::Agents => Read::Agents,
        }
    }

    /// Returns the token for the page that begins after `key`.
    pub(super) fn token(self, key: Key<'_>) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::json!([self.call_name(), key]).to_string())
    }

    /// Returns the key in a token, or `None` if the token is malformed or belongs to another list.
    fn parse_token(self, token: &str) -> Option<(String, String)> {
        let json = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (call_name, key): (String, (String, String)) = serde_json::from_slice(&json).ok()?;
        (call_name == self.call_name()).then_some(key)
    }

    fn call_name(self) -> &'static str {
        self.read().kind().as_str_name()
    }
}

/// A valid request for one page.
#[derive(Debug)]
pub(crate) struct PageQuery {
    pub(super) list: ListKind,
    pub(super) size: usize,
    after: Option<(String, String)>,
}

impl PageQuery {
    /// Validates a request.
    ///
    /// # Errors
    /// Returns a [`PageError`] if the call has no pages or the token is invalid.
    pub(crate) fn new(request: &ListPageRequest) -> Result<PageQuery, PageError> {
        let list = match request.call.as_ref().map_or(Type::Unknown, Call::r#type) {
            Type::GetTasks => ListKind::Tasks,
            Type::GetFrameworks => ListKind::Frameworks,
            Type::GetAgents => ListKind::Agents,
            other => return Err(PageError::UnsupportedCall(other.as_str_name())),
        };
        let size = match request.page_size {
            0 => PAGE_SIZE_DEFAULT,
            size => PAGE_SIZE_MAX.min(size as usize),
        };
        let after = match request.page_token.as_str() {
            "" => None,
            token => {
                Some(list.parse_token(token).ok_or(PageError::InvalidToken(list.call_name()))?)
            }
        };
        Ok(PageQuery { list, size, after })
    }

    /// Returns the key of the last object of the previous page, if any.
    pub(super) fn after(&self) -> Option<Key<'_>> {
        self.after.as_ref().map(|(id, task_id)| (id.as_str(), task_id.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(kind: Type, page_size: u32, token: &str) -> Result<PageQuery, PageError> {
        let call = Some(Call { r#type: Some(kind as i32), ..Call::default() });
        PageQuery::new(&ListPageRequest { call, page_size, page_token: token.to_owned() })
    }

    #[test]
    fn page_size_has_default_and_maximum() {
        for (requested, size) in [(0, PAGE_SIZE_DEFAULT), (7, 7), (u32::MAX, PAGE_SIZE_MAX)] {
            assert_eq!(query(Type::GetAgents, requested, "").expect("valid").size, size);
        }
    }

    #[test]
    fn rejects_call_without_pages() {
        let error = query(Type::GetState, 0, "").expect_err("invalid");
        assert_eq!(error, PageError::UnsupportedCall("GET_STATE"));
    }

    #[test]
    fn rejects_malformed_token_and_token_of_another_list() {
        let key = ("f", "a \"task\"");
        let token = ListKind::Tasks.token(key);
        assert_eq!(query(Type::GetTasks, 0, &token).expect("valid").after(), Some(key));
        let agents_token = ListKind::Agents.token(("a", ""));
        for invalid in ["?", &token[..token.len() - 4], agents_token.as_str()] {
            let error = query(Type::GetTasks, 0, invalid).expect_err("invalid");
            assert_eq!(error, PageError::InvalidToken("GET_TASKS"), "{invalid}");
        }
    }
}
