//! Maps the `Mesos-Stream-Id` header, with which an HTTP framework refers to its subscription, to
//! the internal stream id.

use std::collections::HashMap;
use std::sync::Arc;

use mezzo_master_core::{Refusal, StreamId};
use parking_lot::Mutex;

/// Open subscriptions by their `Mesos-Stream-Id`, which this module calls the stream's name. The
/// lock is held for one look-up only.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamNames {
    open: Arc<Mutex<HashMap<String, StreamEntry>>>,
}

/// A subscription, and the authenticated principal that opened it.
#[derive(Debug)]
struct StreamEntry {
    stream: StreamId,
    principal: Option<String>,
}

impl StreamNames {
    /// Generates the `Mesos-Stream-Id` for a stream. The value is a UUID, because clients require
    /// that format.
    pub(crate) fn add(&self, stream: StreamId, principal: Option<String>) -> String {
        let name = uuid::Uuid::new_v4().to_string();
        self.open.lock().insert(name.clone(), StreamEntry { stream, principal });
        name
    }

    /// Looks up a stream by its `Mesos-Stream-Id`. An unknown name gives id 0, which matches no
    /// stream.
    ///
    /// # Errors
    /// Another principal opened the stream. As in Mesos, knowing a framework's `Mesos-Stream-Id` is
    /// not enough to make calls as that framework.
    pub(crate) fn find(&self, name: &str, principal: Option<&str>) -> Result<StreamId, Refusal> {
        let open = self.open.lock();
        let Some(entry) = open.get(name) else { return Ok(StreamId(0)) };
        if entry.principal.as_deref() == principal {
            return Ok(entry.stream);
        }
        Err(Refusal::invalid(format!(
            "the caller is authenticated as '{}', but another principal opened the subscription with this \
             Mesos-Stream-Id; send the call as the principal that subscribed",
            principal.unwrap_or_default()
        )))
    }

    pub(crate) fn remove(&self, name: &str) {
        self.open.lock().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_the_stream_of_another_principal() {
        let names = StreamNames::default();
        let ann_stream = names.add(StreamId(7), Some("ann".to_owned()));
        let anonymous_stream = names.add(StreamId(8), None);

        assert_eq!(names.find(&ann_stream, Some("ann")), Ok(StreamId(7)));
        assert_eq!(names.find(&anonymous_stream, None), Ok(StreamId(8)));
        assert_eq!(names.find("unknown", Some("bob")), Ok(StreamId(0)));

        for other_principal in [Some("bob"), None] {
            let refused =
                names.find(&ann_stream, other_principal).expect_err("only ann may use the stream");
            assert_eq!(refused.http_code(), 400);
            assert!(!refused.to_string().contains("ann"), "{refused}");
        }
    }
}
