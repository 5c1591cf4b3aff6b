//! A request, as handlers see it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use http::header::ACCEPT;
use http::request::Parts;
use http::{HeaderMap, Method, Uri};
use mezzo_access::Caller;
use mezzo_apps_certificates::Account;
use mezzo_apps_core::{Command, Error, Listing, Request};
use mezzo_apps_model::{App, Invalid, PathId};
use mezzo_authorization::Action;
use mezzo_free_text::Values;
use mezzo_harms::{Confirmation, Harm};
use mezzo_http_server::{
    BodyError, BufferedBody, Charge, Confidential, query_value, query_values, read_body,
};
use mezzo_scheduler_shell::STANDBY;
use serde_json::Value;

use super::certificates::Loaded;
use super::secrets::Lookup;
use super::table::Captures;
use super::unkept_volumes::Declarations;
use super::{ApiError, Permissions};
use crate::leader::State;
use crate::listings::ListingError;
use crate::server::Node;

/// Maximum size of a request's body; enough for an export of 10,000 apps.
const BODY_BYTES_MAX: usize = 32 << 20;

/// Estimated memory of a parsed JSON value, with its key and the spare capacity of its container.
const VALUE_BYTES: usize = 256;

pub(super) struct Call {
    pub(super) caller: Caller,
    pub(super) ip: Option<IpAddr>,
    pub(super) method: Method,
    pub(super) uri: Uri,
    /// True if the client accepts plain text, but not JSON.
    pub(super) wants_text: bool,
    /// True if the client has connected directly, over TLS or loopback.
    pub(super) is_confidential: bool,
    /// The options of the change that the request makes.
    pub(super) request: Request,
    pub(super) secrets: Option<Lookup>,
    pub(super) certificates: Loaded,
    pub(super) declared_images: Option<Declarations>,
    pub(super) account: Option<Account>,
    pub(super) listing: Option<Result<Arc<Listing>, ListingError>>,
    /// The apps that the handler has changed, for the audit log.
    pub(super) changed_apps: BTreeSet<PathId>,
    captures: Captures,
    body: Option<serde_json::Result<Value>>,
    /// Kept for a handler that runs again. The text is much smaller than a copy of `body`.
    text: Option<BufferedBody>,
    _memory: Charge,
}

impl Call {
    pub(super) fn new(
        caller: Caller,
        ip: Option<IpAddr>,
        head: &Parts,
        captures: Captures,
    ) -> Self {
        let accepted =
            head.headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let wants_text = accepted.contains("text/plain")
            && !accepted.contains("json")
            && !accepted.contains("*/*");

        let mut call = Self {
            request: Request { author: caller.name().map(str::to_owned), ..Request::default() },
            caller,
            ip,
            method: head.method.clone(),
            uri: head.uri.clone(),
            wants_text,
            is_confidential: Confidential::marks(&head.extensions),
            secrets: None,
            certificates: Loaded::new(),
            declared_images: None,
            account: None,
            listing: None,
            changed_apps: BTreeSet::new(),
            captures,
            body: None,
            text: None,
            _memory: Charge::default(),
        };
        let confirmed = call.parameters("confirm").join(",");
        call.request.confirmation = Confirmation::parse(&confirmed).forced(call.flag("force"));
        call
    }

    /// Gives the field `force` of a body the effect on harms that the parameter has.
    pub(super) fn set_force(&mut self, force: bool) {
        self.request.confirmation = std::mem::take(&mut self.request.confirmation).forced(force);
    }

    /// Refuses the harms that the request does not confirm.
    pub(super) fn check_harms(&self, harms: &[Harm]) -> Result<(), Error> {
        Ok(self.request.confirmation.check(harms)?)
    }

    pub(super) async fn read_body(
        &mut self,
        node: &Node,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<(), BodyError> {
        let text =
            read_body(headers, body, BODY_BYTES_MAX, &node.replica.limits, &node.replica.budget)
                .await?;

        let budget = node.replica.budget.clone();
        let parsing = text.parse(move |bytes| {
            let values = bytes.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count();
            budget
                .charge(bytes.len() + values * VALUE_BYTES)
                .map(|memory| (memory, Some(serde_json::from_slice(&bytes))))
        });
        let (memory, body) = parsing.await?;

        self._memory = memory;
        self.body = body;
        self.text = Some(text);
        self.caller = self.caller.refreshed();
        Ok(())
    }

    pub(super) fn take_body(&mut self) -> Result<Value, ApiError> {
        let parse_again = || self.text.as_ref().map(|text| serde_json::from_slice(&text.bytes));
        Ok(self.body.take().or_else(parse_again).transpose()?.unwrap_or_default())
    }

    /// Like [`take_body`](Self::take_body), but reads an empty body as `null`.
    pub(super) fn take_optional_body(&mut self) -> Result<Value, ApiError> {
        let is_empty = self.text.as_ref().is_none_or(|text| text.bytes.is_empty());
        if is_empty { Ok(Value::Null) } else { self.take_body() }
    }

    /// Carries out a command in the caller's name.
    pub(super) fn execute(&self, state: &mut State, command: Command) -> Result<(), Error> {
        let confirmation = &self.request.confirmation;
        let apps = state.core.execute(state.now(), command, self.caller.name(), confirmation)?;
        state.changed_apps.extend(apps);
        Ok(())
    }

    /// Accepts a router, or a copy of this scheduler. Without authentication, a router looks like
    /// any other client.
    pub(super) fn check_router(&self, node: &Node) -> Result<(), ApiError> {
        let is_trusted = self.caller.name() == Some(STANDBY) || !node.flags.shell.authenticates();
        if self.caller.is_router() || (is_trusted && self.caller.may_all(Action::ManageApps)) {
            return Ok(());
        }
        Err(ApiError::NotRouter)
    }

    /// Returns the app or group in the path, or the root group if the path has no id.
    pub(super) fn id(&self) -> Result<PathId, Invalid> {
        self.captures.id.parse().map_err(|error| Invalid::at("/id", error))
    }

    /// Returns the version, task id or deployment id in the path.
    pub(super) fn item(&self) -> &str {
        &self.captures.item
    }

    /// Returns the app in the path. An app that the caller may not view is reported as missing.
    pub(super) fn visible_app<'a>(&self, state: &'a State) -> Result<&'a Arc<App>, ApiError> {
        let id = self.id()?;
        match state.core.catalog().app(&id) {
            Some(app) if self.caller.may_view(&id) => Ok(app),
            _ => Err(Error::UnknownApp(id).into()),
        }
    }

    /// Returns the app in the path, if the caller may change it.
    pub(super) fn managed_app(&self, state: &State) -> Result<Arc<App>, ApiError> {
        let id = self.id()?;
        self.caller.check_manage(&id)?;
        Ok(state.core.catalog().app(&id).cloned().ok_or(Error::UnknownApp(id))?)
    }

    /// Returns the visible apps in the path's group and its subgroups. A group is visible if any of
    /// these apps is.
    pub(super) fn visible_apps<'a>(&self, state: &'a State) -> Result<Vec<&'a Arc<App>>, ApiError> {
        let id = self.id()?;
        let catalog = state.core.catalog();
        let apps = Vec::from_iter(catalog.apps(&id).filter(|app| self.caller.may_view(&app.id)));
        let is_visible = id.is_root() || !apps.is_empty() || self.caller.may_view_group(&id);
        if is_visible && catalog.group(&id).is_some() {
            Ok(apps)
        } else {
            Err(Error::UnknownGroup(id).into())
        }
    }

    /// Like [`visible_apps`](Self::visible_apps), without the pods, which Marathon lists
    /// separately.
    pub(super) fn listed_apps<'a>(&self, state: &'a State) -> Result<Vec<&'a Arc<App>>, ApiError> {
        Ok(self.visible_apps(state)?.into_iter().filter(|app| !app.is_pod()).collect())
    }

    /// Returns the form of a list of changes. Such lists reach the logs of pipelines, so even an
    /// app's managers must ask for the values.
    pub(super) fn requested_values(&self) -> Values {
        Values::shown_if(self.flag("showValues"))
    }

    pub(super) fn parameter(&self, name: &str) -> Option<String> {
        query_value(self.uri.query(), name)
    }

    pub(super) fn parameters(&self, name: &str) -> Vec<String> {
        query_values(self.uri.query(), name).collect()
    }

    /// Reads a boolean parameter as Marathon does: `true` in any case is true, and all other values
    /// are false.
    pub(super) fn flag_or(&self, name: &str, default: bool) -> bool {
        self.parameter(name).map_or(default, |value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.flag_or(name, false)
    }
}
