//! Reads the metrics for API requests.

use std::sync::Arc;

use mezzo_http_server::HeavyWork;
use mezzo_master_core::{Refusal, RefusalKind};
use mezzo_telemetry::Metrics;

/// Limits how many requests read the metrics at once. The slots are not shared with reads of the
/// cluster state, so that monitoring does not wait for the large responses of other principals.
static SCRAPES: HeavyWork = HeavyWork::new();

/// Calls `render` on a blocking thread. The metrics of frameworks and roles can take megabytes, and
/// a client that requests them on many connections must not occupy the threads that serve agents
/// and frameworks.
pub(super) async fn scrape<T: Send + 'static>(
    metrics: &Arc<Metrics>,
    render: fn(&Metrics) -> T,
) -> Result<T, Refusal> {
    let metrics = Arc::clone(metrics);
    SCRAPES.run(move || render(&metrics)).await.map_err(|_| {
        Refusal::new(RefusalKind::Internal, "could not read the metrics; see the master's log")
    })
}

#[cfg(test)]
mod tests {
    use std::thread;

    use mezzo_proto::v1::master::{Call, call};

    use super::*;
    use crate::api::reads::without_unused_fields;

    #[test]
    fn get_metrics_waits_without_its_unused_fields() {
        let bare = Call { r#type: Some(call::Type::GetMetrics as i32), ..Call::default() };
        let padded = Call { update_weights: Some(Default::default()), ..bare.clone() };
        assert_eq!(without_unused_fields(padded), bare);
    }

    #[tokio::test]
    async fn scrape_does_not_run_on_the_thread_of_the_runtime() {
        let metrics = Arc::new(Metrics::new());
        let renderer = scrape(&metrics, |_| thread::current().id()).await.expect("scrape");
        assert_ne!(renderer, thread::current().id());
    }
}
