//! Serves the metrics of one copy of the scheduler.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_http_server::HeavyWork;
use mezzo_telemetry::Families;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::election::Role;
use crate::{Api, DispatchError};

/// Maximum time for which a scrape waits for the leader's state. After that, it reports the
/// previous values, because a missing series would end its alert.
const STATE_WAIT: Duration = Duration::from_secs(1);

/// Keeps the series of many apps from delaying other requests.
static SCRAPES: HeavyWork = HeavyWork::new();

#[derive(Clone, Copy)]
pub(crate) enum Format {
    Json,
    OpenMetrics,
}

impl Format {
    fn content_type(self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

pub(crate) struct Exporter<A> {
    api: Arc<A>,
    /// The latest result of [`Api::observe`].
    series: watch::Sender<Arc<Families>>,
}

impl<A: Api> Exporter<A> {
    pub(crate) fn new(api: Arc<A>) -> Self {
        Self { api, series: watch::Sender::default() }
    }

    pub(crate) async fn answer(
        &self,
        role: Role<A::State>,
        caller: Caller,
        format: Format,
    ) -> Result<Response, DispatchError> {
        caller.check(Action::GetEndpoints, Some("/metrics"))?;
        self.refresh(role).await;

        let api = Arc::clone(&self.api);
        let series = Arc::clone(&self.series.borrow());
        let render = move || match format {
            Format::Json => api.metrics_json(),
            Format::OpenMetrics => {
                let visible = series.filtered(|labels| A::may_view_series(&caller, labels));
                api.metrics().render_prometheus_with(visible)
            }
        };
        let body = SCRAPES.run(render).await.map_err(|_| DispatchError::Internal)?;
        Ok(([(CONTENT_TYPE, format.content_type())], body).into_response())
    }

    async fn refresh(&self, role: Role<A::State>) {
        let api = Arc::clone(&self.api);
        let series = self.series.clone();
        let observe = move |state: Option<&A::State>| {
            series.send_replace(Arc::new(api.observe(state)));
        };

        match role {
            Role::Leader(leader) => {
                let _ = timeout(STATE_WAIT, leader.read(move |state| observe(Some(state)))).await;
            }
            Role::Unknown | Role::Standby(_) => observe(None),
        }
    }
}
