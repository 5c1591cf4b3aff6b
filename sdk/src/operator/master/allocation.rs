//! Explanations of allocation decisions. A Mezzo extension that requires gRPC.

use mezzo_access::AuthChannel;
use tonic::Response;

use super::Master;
use crate::error::OperatorError;
use crate::v1::master::allocation_client::AllocationClient;
use crate::v1::master::explain_request::Subject;
use crate::v1::master::{ExplainRequest, ExplainResponse};

impl Master {
    /// Explains why offers are or are not made for a framework, a role or an agent.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the subject is unknown or the connection is lost.
    pub async fn explain(&self, subject: Subject) -> Result<ExplainResponse, OperatorError> {
        let leader = self.grpc("Explain")?;
        let request = ExplainRequest { subject: Some(subject) };
        let send = |channel: AuthChannel| {
            let request = request.clone();
            async move { AllocationClient::new(channel).explain(request).await }
        };
        let answer = leader.call_leader(send).await;
        answer.map(Response::into_inner).map_err(|status| self.status_error("Explain", status))
    }
}
