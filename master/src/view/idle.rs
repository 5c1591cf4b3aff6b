//! Tracks which cached encodings of the view are unused, so that they can be evicted. In a large cluster these
//! encodings take hundreds of megabytes.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::pages::{FORMS, Form};

/// Time after which an unused encoding is evicted; longer than usual polling intervals.
pub(super) const IDLE: Duration = Duration::from_secs(60);

/// For each output format ([`Form`]), the time at which a response in that format was last requested.
#[derive(Debug, Default)]
pub(super) struct LastRequests(Mutex<[Option<Instant>; FORMS]>);

impl LastRequests {
    pub(super) fn note(&self, form: Form) {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        asked[form as usize] = Some(Instant::now());
    }

    /// Returns the output formats that were not requested within `idle`, and stops tracking them.
    pub(super) fn take_idle(&self, idle: Duration) -> Vec<Form> {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let forms = [Form::Protobuf, Form::Json, Form::Legacy, Form::Summary, Form::Full];
        let over = |form: &Form| {
            let last = &mut asked[*form as usize];
            let over = last.is_some_and(|last| last.elapsed() >= idle);
            if over {
                *last = None;
            }
            over
        };
        forms.into_iter().filter(over).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_idle_form_once() {
        let asked = LastRequests::default();
        assert_eq!(asked.take_idle(Duration::ZERO), []);
        asked.note(Form::Json);
        assert_eq!(asked.take_idle(IDLE), []);
        assert_eq!(asked.take_idle(Duration::ZERO), [Form::Json]);
        assert_eq!(asked.take_idle(Duration::ZERO), []);
    }
}
