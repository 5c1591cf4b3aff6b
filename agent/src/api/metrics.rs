//! Reads the snapshot of the metrics for API requests.

use mezzo_http_server::HeavyWork;
use mezzo_telemetry::Metrics;

use super::Context;
use super::encoding::HttpError;

/// Limits how many requests read the snapshot at once. Requests that list tasks have a separate
/// limit, so that monitoring does not wait for the large responses of other principals.
static SCRAPES: HeavyWork = HeavyWork::new();

/// Calls `render` on a blocking thread, because the snapshot adds up the resources of all tasks.
pub(super) async fn scrape<T: Send + 'static>(
    context: &Context,
    render: fn(&Metrics) -> T,
) -> Result<T, HttpError> {
    let metrics = context.metrics.clone();
    SCRAPES.run(move || render(&metrics)).await.map_err(|_| HttpError {
        code: http::StatusCode::INTERNAL_SERVER_ERROR,
        message: "could not read the metrics; see the agent's log".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::view::View;

    #[tokio::test]
    async fn reads_metrics_on_a_blocking_thread() {
        let context = Context::idle(View::default());
        let render_thread = scrape(&context, |_| thread::current().id()).await.unwrap();
        assert_ne!(render_thread, thread::current().id());
    }
}
