//! Content negotiation for request and response bodies. Checks, status codes and messages match the
//! Mesos agent.

use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use mezzo_authorization::AccessDenied;
use mezzo_http_server::{BudgetExhausted, Charge, read_body};
use mezzo_proto::Required;
use mezzo_proto::json::{self, JsonMessage};

use super::Context;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Json,
    Protobuf,
}

impl Encoding {
    pub(super) fn mime(self) -> &'static str {
        match self {
            Encoding::Json => "application/json",
            Encoding::Protobuf => "application/x-protobuf",
        }
    }

    /// Returns the encoding of the request body.
    pub(super) fn of_body(headers: &HeaderMap) -> Result<Self, HttpError> {
        Self::named_by(headers, "Content-Type")
    }

    /// Returns the encoding that the header `name` names.
    pub(super) fn named_by(headers: &HeaderMap, name: &str) -> Result<Self, HttpError> {
        let Some(value) = headers.get(name) else {
            return Err(HttpError::bad_request(format!("Expecting '{name}' to be present")));
        };

        let value = String::from_utf8_lossy(value.as_bytes());
        match media_type(&value) {
            "application/json" => Ok(Encoding::Json),
            "application/x-protobuf" => Ok(Encoding::Protobuf),
            other => Err(HttpError {
                code: StatusCode::UNSUPPORTED_MEDIA_TYPE,
                message: format!(
                    "Expecting '{name}' of application/json or application/x-protobuf, not '{other}'"
                ),
            }),
        }
    }

    /// Reads and decodes the call in a request body of at most `limit` bytes. The returned `Charge`
    /// counts the call against the memory budget, so keep it as long as the call.
    pub(super) async fn read_call<C: JsonMessage + Required + Send + 'static>(
        self,
        context: &Context,
        headers: &HeaderMap,
        body: Body,
        limit: usize,
    ) -> Result<(C, Arc<Charge>), HttpError> {
        let read = read_body(headers, body, limit, &context.limits, &context.budget);
        let received = read
            .await
            .map_err(|error| HttpError { code: error.status(), message: error.to_string() })?;
        let call = received.parse(move |body| self.decode(&body)).await?;
        Ok((call, received.charge))
    }

    pub(super) fn decode<C: JsonMessage + Required>(self, body: &Bytes) -> Result<C, HttpError> {
        let call = match self {
            Encoding::Json => json::from_slice(body).map_err(|error| error.to_string()),
            Encoding::Protobuf => {
                mezzo_proto::decode_checked(body).map_err(|error| error.to_string())
            }
        };
        call.map_err(|error| {
            HttpError::bad_request(format!("Failed to parse body into Call protobuf: {error}"))
        })
    }

    /// Returns the response encoding: JSON if the caller accepts it or sends no `Accept` header.
    pub(super) fn accepted(headers: &HeaderMap) -> Result<Self, HttpError> {
        Self::accepted_by(headers, "Accept")
    }

    /// Like [`accepted`](Self::accepted), for the header `name`.
    pub(super) fn accepted_by(headers: &HeaderMap, name: &str) -> Result<Self, HttpError> {
        let values: Vec<String> = headers
            .get_all(name)
            .iter()
            .flat_map(|value| {
                let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
                value.split(',').map(|range| media_type(range).to_owned()).collect::<Vec<_>>()
            })
            .collect();
        let accepts = |wanted: &[&str]| values.iter().any(|value| wanted.contains(&value.as_str()));

        if values.is_empty() || accepts(&["application/json", "application/*", "*/*"]) {
            Ok(Encoding::Json)
        } else if accepts(&["application/x-protobuf"]) {
            Ok(Encoding::Protobuf)
        } else {
            Err(HttpError {
                code: StatusCode::NOT_ACCEPTABLE,
                message: format!(
                    "Expecting '{name}' to allow application/json or application/x-protobuf"
                ),
            })
        }
    }
}

fn media_type(value: &str) -> &str {
    value.split(';').next().unwrap_or_default().trim()
}

/// A rejected call: an HTTP status and a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct HttpError {
    pub(super) code: StatusCode,
    pub(super) message: String,
}

impl HttpError {
    pub(super) fn new(code: StatusCode, message: impl Into<String>) -> Self {
        HttpError { code, message: message.into() }
    }

    /// Creates an error whose message lists `error` and its causes.
    pub(super) fn caused_by(code: StatusCode, error: &(dyn std::error::Error + 'static)) -> Self {
        HttpError::new(code, mezzo_telemetry::chain(error).to_string())
    }

    pub(super) fn bad_request(message: String) -> Self {
        HttpError { code: StatusCode::BAD_REQUEST, message }
    }
}

impl From<AccessDenied> for HttpError {
    fn from(denied: AccessDenied) -> Self {
        HttpError { code: StatusCode::FORBIDDEN, message: format!("{denied}\n") }
    }
}

impl From<BudgetExhausted> for HttpError {
    fn from(error: BudgetExhausted) -> Self {
        HttpError { code: StatusCode::SERVICE_UNAVAILABLE, message: error.to_string() }
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let content_type = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
        let mut response = (self.code, content_type, self.message).into_response();
        if self.code == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Bearer realm=\"mesos-agent-executor\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: header::HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, http::HeaderValue::from_static(value))])
    }

    #[test]
    fn content_type_selects_request_encoding() {
        let encoding_for = |value| Encoding::of_body(&headers(header::CONTENT_TYPE, value));
        assert_eq!(encoding_for("application/json; charset=utf-8"), Ok(Encoding::Json));
        assert_eq!(encoding_for("application/x-protobuf"), Ok(Encoding::Protobuf));
        assert_eq!(
            encoding_for("text/plain").unwrap_err().code,
            StatusCode::UNSUPPORTED_MEDIA_TYPE
        );
        let missing_header = Encoding::of_body(&HeaderMap::new()).unwrap_err();
        assert_eq!(missing_header.code, StatusCode::BAD_REQUEST);
    }

    #[test]
    fn accept_header_selects_response_encoding() {
        let accepted = |value| Encoding::accepted(&headers(header::ACCEPT, value));
        assert_eq!(Encoding::accepted(&HeaderMap::new()), Ok(Encoding::Json));
        assert_eq!(accepted("text/html, */*;q=0.1"), Ok(Encoding::Json));
        assert_eq!(accepted("application/x-protobuf"), Ok(Encoding::Protobuf));
        assert_eq!(accepted("text/html").unwrap_err().code, StatusCode::NOT_ACCEPTABLE);
    }
}
