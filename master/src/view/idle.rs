//! Tracks which cached encodings of the view are unused, so that they can be evicted. In a large
//! cluster these encodings take hundreds of megabytes.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::pages::{FORMS, Form};

/// Time after which an unused encoding is evicted; longer than usual polling intervals.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// For each output format ([`Form`]), the time at which a response in that format was last
/// requested.
#[derive(Debug, Default)]
pub(super) struct LastRequests(Mutex<[Option<Instant>; FORMS]>);

impl LastRequests {
    pub(super) fn record(&self, form: Form) {
        let mut last_requests = self.0.lock();
        last_requests[form as usize] = Some(Instant::now());
    }

    /// Returns the output formats that were not requested within `idle`, and stops tracking them.
    pub(super) fn take_idle(&self, idle: Duration) -> Vec<Form> {
        let mut last_requests = self.0.lock();
        let forms = [Form::Protobuf, Form::Json, Form::Legacy, Form::Summary, Form::Full];
        let take_if_idle = |form: &Form| {
            let last = &mut last_requests[*form as usize];
            let is_idle = last.is_some_and(|last| last.elapsed() >= idle);
            if is_idle {
                *last = None;
            }
            is_idle
        };
        forms.into_iter().filter(take_if_idle).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_idle_form_once() {
        let last_requests = LastRequests::default();
        assert_eq!(last_requests.take_idle(Duration::ZERO), []);
        last_requests.record(Form::Json);
        assert_eq!(last_requests.take_idle(IDLE_TIMEOUT), []);
        assert_eq!(last_requests.take_idle(Duration::ZERO), [Form::Json]);
        assert_eq!(last_requests.take_idle(Duration::ZERO), []);
    }
}
