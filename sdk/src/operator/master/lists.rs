//! List calls. Over gRPC the response is streamed in chunks or read in pages, which bounds the
//! message size.

use mezzo_access::AuthChannel;
use tonic::{Response as GrpcResponse, Status};

use super::{Backend, Master};
use crate::error::OperatorError;
use crate::v1::master::operator_client::OperatorClient;
use crate::v1::master::{Call, ListPageRequest, ListPageResponse, Response, call};

impl Master {
    /// Returns one page of the response to GET_TASKS, GET_FRAMEWORKS or GET_AGENTS. Pass an empty
    /// `page_token` for the first page, then each page's `next_page_token` until that token is
    /// empty. A `page_size` of 0 selects the master's default. A Mezzo extension that requires
    /// gRPC.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if `query` is another call, the token is invalid or the
    /// connection is lost.
    pub async fn list_page(
        &self,
        query: call::Type,
        page_size: u32,
        page_token: &str,
    ) -> Result<ListPageResponse, OperatorError> {
        let leader = self.grpc("ListPage")?;
        let call = Some(Call { r#type: Some(query as i32), ..Default::default() });
        let request = ListPageRequest { call, page_size, page_token: page_token.to_owned() };
        let send = |mut client: OperatorClient<AuthChannel>| {
            let request = request.clone();
            async move { client.list_page(request).await }
        };
        let answer = leader.call_operator(send).await;
        answer.map(GrpcResponse::into_inner).map_err(|status| self.status_error("ListPage", status))
    }

    /// Sends a query that returns a list, such as GET_TASKS, and merges the streamed chunks into
    /// one response. Uses an ordinary non-streaming call over HTTP.
    pub(super) async fn list(&self, query: call::Type) -> Result<Response, OperatorError> {
        let Backend::Grpc(leader) = &self.backend else { return self.send_query(query).await };
        let call = Call { r#type: Some(query as i32), ..Default::default() };
        let send = |mut client: OperatorClient<AuthChannel>| {
            let call = call.clone();
            async move {
                let (metadata, mut chunks, extensions) = client.list(call).await?.into_parts();
                let mut merged = Response::default();
                while let Some(piece) = chunks.message().await? {
                    append(&mut merged, piece);
                }
                Ok::<_, Status>(GrpcResponse::from_parts(metadata, merged, extensions))
            }
        };

        match leader.call_operator(send).await {
            Ok(answer) => Ok(answer.into_inner()),
            Err(status) => Err(self.status_error(query.as_str_name(), status)),
        }
    }
}

/// Merges a chunk into the response.
fn append(merged: &mut Response, piece: Response) {
    merged.r#type = piece.r#type;

    if let Some(chunk) = piece.get_agents {
        let lists = merged.get_agents.get_or_insert_default();
        lists.agents.extend(chunk.agents);
        lists.recovered_agents.extend(chunk.recovered_agents);
        lists.unreachable_agents.extend(chunk.unreachable_agents);
        lists.gone_agents.extend(chunk.gone_agents);
        lists.conditions.extend(chunk.conditions);
    }

    if let Some(chunk) = piece.get_frameworks {
        let lists = merged.get_frameworks.get_or_insert_default();
        lists.frameworks.extend(chunk.frameworks);
        lists.completed_frameworks.extend(chunk.completed_frameworks);
    }

    if let Some(chunk) = piece.get_tasks {
        let lists = merged.get_tasks.get_or_insert_default();
        lists.tasks.extend(chunk.tasks);
        lists.completed_tasks.extend(chunk.completed_tasks);
        lists.unreachable_tasks.extend(chunk.unreachable_tasks);
        #[expect(deprecated, reason = "Mezzo lists the tasks of removed frameworks in this field")]
        lists.orphan_tasks.extend(chunk.orphan_tasks);
    }
}
