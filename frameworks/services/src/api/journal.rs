//! `/v1/journal`, which the app scheduler follows.

use http::Uri;
use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_http_server::query_value;
use mezzo_scheduler_shell::{Handle, JournalQuery, may_view_service};

use super::{Reply, json};
use crate::leader::State;

pub(super) async fn answer(leader: &Handle<State>, caller: &Caller, uri: &Uri) -> Reply {
    caller.acls().check_each(caller.name(), Action::ViewServices, [])?;
    // The next term would not know the problems of a read-only term, and could not end them.
    leader.check_writable()?;

    let service = query_value(uri.query(), "service");
    let reading = JournalQuery::parse(uri)?.answer(
        leader,
        caller,
        |state| (state.core.journal(), &state.journal_feed),
        move |caller, entry| {
            service.as_ref().is_none_or(|name| *name == entry.subject.name)
                && may_view_service(caller, &entry.subject)
        },
    );
    json(&reading.await?)
}
