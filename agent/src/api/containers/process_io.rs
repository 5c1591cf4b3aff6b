//! Mesos' streaming calls over HTTP: RecordIO streams of `ProcessIO` messages.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use http::request::Parts;
use http::{HeaderMap, HeaderName, StatusCode, header};
use mezzo_access::Caller;
use mezzo_agent_containerizer::{Input, Output};
use mezzo_authorization::Action;
use mezzo_proto::v1::DurationInfo;
use mezzo_proto::v1::agent::call::{
    AttachContainerInput, LaunchContainer, LaunchNestedContainerSession, Type,
};
use mezzo_proto::v1::agent::process_io::{self, Control, Data, control, data};
use mezzo_proto::v1::agent::{Call, ProcessIo};
use mezzo_proto::{json, recordio};
use prost::Message;
use tokio::time::{sleep, timeout};

use super::calls::check_size;
use super::launch::Launch;
use super::session::{Event, Events};
use super::{ContainerApi, MESSAGE_BYTES_MAX, audited, parse_name};
use crate::api::encoding::{Encoding, HttpError};
use crate::api::files::FileError;
use crate::api::operator::missing_field;

const RECORDIO: &str = "application/recordio";
/// Interval of the heartbeats that keep proxies from closing a silent stream, as in Mesos.
const HEARTBEAT_SECONDS: u32 = 30;
/// Time for which input is discarded after its container has ended. Clients fail if the response
/// cuts off their request.
const INPUT_GRACE: Duration = Duration::from_secs(5);

/// Returns whether the request's body is a stream of calls.
pub(in crate::api) fn is_input_stream(headers: &HeaderMap) -> bool {
    names_recordio(headers, header::CONTENT_TYPE)
}

fn names_recordio(headers: &HeaderMap, name: HeaderName) -> bool {
    headers
        .get_all(name)
        .iter()
        .any(|value| value.to_str().is_ok_and(|value| value.contains(RECORDIO)))
}

impl ContainerApi {
    /// Answers LAUNCH_NESTED_CONTAINER_SESSION or ATTACH_CONTAINER_OUTPUT.
    pub(in crate::api) async fn send_output(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
        call: Call,
    ) -> Result<Response, HttpError> {
        check_size(&call)?;
        // Clients of Mesos 1.1 name the encoding of the records in `Accept`.
        let is_recordio = names_recordio(headers, header::ACCEPT);
        let encoding =
            Encoding::accepted_by(headers, if is_recordio { "Message-Accept" } else { "Accept" })?;

        let events = match call.r#type() {
            Type::AttachContainerOutput => self.attach_output(caller, call).await?,
            _ => self.start_session(caller, call).await?,
        };

        // `ProcessIO` has no message for an error. An error aborts the response instead, which
        // every client notices.
        let records = stream::try_unfold(events, next_message).map_ok(move |message| {
            recordio::encode(&match encoding {
                Encoding::Json => json::to_vec(&message),
                Encoding::Protobuf => message.encode_to_vec(),
            })
        });

        let content_type = if is_recordio { RECORDIO } else { encoding.mime() };
        let headers = [("content-type", content_type), ("message-content-type", encoding.mime())];
        Ok((headers, Body::from_stream(records)).into_response())
    }

    async fn attach_output(&self, caller: &Caller, call: Call) -> Result<Events, HttpError> {
        let name = parse_name(
            &call
                .attach_container_output
                .ok_or_else(|| missing_field("attach_container_output"))?
                .container_id,
        )?;

        let attach = async {
            let target = self.find(&name)?;
            target.check(caller, Action::AttachContainersOutput)?;
            self.output(caller, &target, false).await
        };
        audited(caller, format!("ATTACH_CONTAINER_OUTPUT {name}"), attach).await
    }

    async fn start_session(&self, caller: &Caller, call: Call) -> Result<Events, HttpError> {
        let LaunchNestedContainerSession { container_id, command, container } = call
            .launch_nested_container_session
            .ok_or_else(|| missing_field("launch_nested_container_session"))?;
        let launch = Launch::parse(LaunchContainer {
            container_id,
            command,
            container,
            ..Default::default()
        })?;

        let request =
            format!("LAUNCH_NESTED_CONTAINER_SESSION {}: {}", launch.name, launch.describe());
        let start = async {
            let parent = self
                .find(&launch.name.parent().ok_or_else(|| missing_field("container_id.parent"))?)?;
            self.check_session(caller, &parent, &launch)?;
            self.launch_session(caller, &parent, launch).await
        };
        audited(caller, request, start).await.map(|(_, events)| events)
    }

    /// Answers ATTACH_CONTAINER_INPUT when the stream or the container has ended. The first record
    /// must arrive within `patience`.
    pub(in crate::api) async fn receive_input(
        &self,
        parts: &Parts,
        body: Body,
        patience: Duration,
    ) -> Result<Response, HttpError> {
        let encoding = Encoding::named_by(&parts.headers, "Message-Content-Type")?;
        let mut calls = InputCalls {
            encoding,
            body: body.into_data_stream(),
            decoder: recordio::Decoder::new(MESSAGE_BYTES_MAX),
        };

        // The slot also bounds the number of partial records in memory.
        let slot = self.files.open_files.open(&Caller::of(&parts.extensions));
        let _slot =
            slot.map_err(|error| HttpError::caused_by(StatusCode::SERVICE_UNAVAILABLE, &error))?;

        let first = timeout(patience, calls.next()).await.unwrap_or(Ok(None))?;
        let id = first
            .and_then(|call| call.container_id)
            .ok_or_else(|| missing_field("attach_container_input.container_id"))?;
        let caller = Caller::of(&parts.extensions);
        let name = parse_name(&id)?;

        let attach = async {
            let target = self.find(&name)?;
            target.check(&caller, Action::AttachContainersInput)?;
            target.check_services(&caller)?;
            Ok((self.input(&target).await?, target))
        };
        let (input, target) =
            audited(&caller, format!("ATTACH_CONTAINER_INPUT {name}"), attach).await?;

        let ended = async {
            target.ended().await;
            sleep(INPUT_GRACE).await;
        };
        tokio::select! {
            forwarded = calls.forward(input) => forwarded?,
            () = ended => {}
        }
        Ok(StatusCode::OK.into_response())
    }
}

async fn next_message(mut events: Events) -> Result<Option<(ProcessIo, Events)>, FileError> {
    let interval = Duration::from_secs(HEARTBEAT_SECONDS.into());
    let Ok(event) = timeout(interval, events.try_next()).await else {
        return Ok(Some((heartbeat(), events)));
    };

    let log =
        |error: &FileError| tracing::warn!(%error, "aborting the output stream of a container");
    let (kind, bytes) = match event.inspect_err(log)? {
        Some(Event::Output(Output::Stdout(bytes))) => (data::Type::Stdout, bytes),
        Some(Event::Output(Output::Stderr(bytes))) => (data::Type::Stderr, bytes),
        Some(Event::Ended(_)) | None => return Ok(None),
    };

    let data = Some(Data { r#type: Some(kind as i32), data: Some(bytes) });
    let message = ProcessIo { r#type: Some(process_io::Type::Data as i32), data, control: None };
    Ok(Some((message, events)))
}

fn heartbeat() -> ProcessIo {
    let interval = Some(DurationInfo { nanoseconds: i64::from(HEARTBEAT_SECONDS) * 1_000_000_000 });
    let control = Control {
        r#type: Some(control::Type::Heartbeat as i32),
        heartbeat: Some(control::Heartbeat { interval }),
        tty_info: None,
    };
    ProcessIo { r#type: Some(process_io::Type::Control as i32), control: Some(control), data: None }
}

/// The records of a streaming request.
struct InputCalls {
    encoding: Encoding,
    body: BodyDataStream,
    decoder: recordio::Decoder,
}

impl InputCalls {
    async fn next(&mut self) -> Result<Option<AttachContainerInput>, HttpError> {
        loop {
            if let Some(record) = self
                .decoder
                .next_record()
                .map_err(|error| HttpError::caused_by(StatusCode::BAD_REQUEST, &error))?
            {
                let call: Call = self.encoding.decode(&record)?;
                return call
                    .attach_container_input
                    .map(Some)
                    .ok_or_else(|| missing_field("attach_container_input"));
            }

            let Some(Ok(chunk)) = self.body.next().await else { return Ok(None) };
            self.decoder.push(&chunk);
        }
    }

    /// Passes the records to `input`. Empty data closes the input; the end of the stream does not.
    async fn forward(mut self, input: Option<Input>) -> Result<(), HttpError> {
        while let Some(call) = self.next().await? {
            let message = call
                .process_io
                .ok_or_else(|| missing_field("attach_container_input.process_io"))?;
            let Some(input) = &input else { continue };

            // Input fails only if the command has ended, which the caller learns from the output.
            let _ = match (
                message.data,
                message.control.and_then(|control| control.tty_info?.window_size),
            ) {
                (Some(data), _) if data.data().is_empty() => input.close().await,
                (Some(data), _) => input.write(data.data()).await,
                (None, Some(size)) => input.resize(size).await,
                (None, None) => Ok(()),
            };
        }

        self.decoder.finish().map_err(|error| HttpError::caused_by(StatusCode::BAD_REQUEST, &error))
    }
}
