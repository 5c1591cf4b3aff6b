//! `/files/…`, LIST_FILES and READ_FILE. Mesos serves the master's log file there. This master logs
//! to stderr and has no files, so it returns an error that explains this.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::request::Parts;
use mezzo_http_server::query_value;
use mezzo_master_core::Refusal;
use mezzo_proto::v1::master::Call;
use mezzo_proto::v1::master::call::Type;

use super::endpoints::{jsonp_callback, wrap_jsonp};

/// Answers a request for `/files/…`. `path` has been stripped of the `/master` prefix.
pub(super) fn answer(path: &str, request: &Parts) -> Option<Response> {
    let name = path.strip_prefix("/files/")?;
    let query = request.uri.query();
    Some(match name.strip_suffix(".json").unwrap_or(name) {
        // In Mesos, `/files/debug` lists the mapping from virtual paths to real paths. Here that
        // mapping is empty.
        "debug" => match jsonp_callback(query) {
            Ok(callback) => {
                let (body, content_type) = wrap_jsonp(b"{}".to_vec().into(), callback);
                ([(http::header::CONTENT_TYPE, content_type)], body.concat()).into_response()
            }
            Err(refusal) => refusal,
        },
        "browse" | "read" | "download" => {
            match query_value(query, "path").filter(|path| !path.is_empty()) {
                Some(path) => {
                    (StatusCode::NOT_FOUND, format!("{}\n", no_file_message(&path))).into_response()
                }
                None => {
                    let message = "Expecting 'path=value' in query.\n";
                    (StatusCode::BAD_REQUEST, message).into_response()
                }
            }
        }
        other => {
            let message = format!("no endpoint at '/files/{other}'\n");
            (StatusCode::NOT_FOUND, message).into_response()
        }
    })
}

/// Returns the error for LIST_FILES and READ_FILE, or `None` for other calls.
pub(crate) fn refusal(call: &Call) -> Option<Refusal> {
    let (field, path) = match call.r#type() {
        Type::ListFiles => ("list_files", call.list_files.as_ref().map(|request| &request.path)),
        Type::ReadFile => ("read_file", call.read_file.as_ref().map(|request| &request.path)),
        _ => return None,
    };
    Some(match path {
        Some(path) => Refusal::not_found(no_file_message(path)),
        None => Refusal::missing(field),
    })
}

fn no_file_message(path: &str) -> String {
    format!(
        "the master has no file '{path}': it logs to standard error (see journalctl -u \
         mezzo-master), and task files are on the agents"
    )
}
