//! Reasons to refuse a package or a request.

use mezzo_limits::Excess;
use mezzo_toolkit::ConstraintError;
use mezzo_toolkit::master_limits::SizeError;
use mezzo_types::{Ranges, RoleError, SecretNameError};
use serde_json::Value;

use crate::{ParameterType, Service};

/// A broken invariant, which is a bug in the scheduler.
#[derive(Debug, thiserror::Error)]
#[error("{service}: {rule}")]
pub struct Violation {
    pub service: String,
    pub rule: &'static str,
}

/// The reason why a request changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Package(#[from] PackageError),
    #[error(transparent)]
    Adoption(#[from] AdoptionError),
    #[error(transparent)]
    Password(#[from] PasswordError),
    #[error(
        "the service '{0}' is held after a restore of the masters; run `mezzo service adopt` first"
    )]
    Held(String),
    #[error(
        "the service '{0}' is held after a restore of the masters, and may have volumes that the backup lacks; run `mezzo service adopt {0}` first, or pass --force to abandon such volumes on their agents"
    )]
    DeletionHeld(String),
    #[error(
        "an update of the service '{0}' is cancelled; first continue it with `mezzo service update`, or undo it with `mezzo service rollback`"
    )]
    Cancelled(String),
    #[error(
        "tasks of a service '{0}' are running that the masters' backup lacks; `mezzo service delete` without --data kills them, and keeps their volumes"
    )]
    Unmanaged(String),
    #[error("invalid parameter '{0}': {1}")]
    Parameter(String, ValueError),
    #[error("unknown {kind} '{name}'; available: {known}")]
    Unknown { kind: &'static str, name: String, known: String },
    #[error("the service '{0}' does not exist")]
    UnknownService(String),
    #[error(
        "invalid name '{0}': use up to 40 lower-case letters, digits and inner dashes, and begin with a letter"
    )]
    Name(String),
    #[error(
        "the service '{0}' already exists; change it with `mezzo service update`, or choose another --name"
    )]
    Exists(String),
    #[error(
        "the service '{0}' was deleted; `create` starts it with its data, and `delete --data` deletes the data"
    )]
    Deleted(String),
    #[error(
        "the record of the service '{0}' is unreadable; run the version of Mezzo that wrote it"
    )]
    Unreadable(String),
    #[error(
        "the masters lack the key that encrypted the service '{0}'; give them that key, or give the service up with \
         `mezzo service delete {0} --data --force`"
    )]
    Undecryptable(String),
    #[error("the service '{user}' uses the service '{used}'; first delete or change '{user}'")]
    InUse { user: String, used: String },
    #[error(
        "{refusal}; the built-in package differs from the service's copy, so first try `mezzo service update {service} --package {package}`"
    )]
    OlderPackage { refusal: Box<Error>, service: String, package: String },
    /// The message of a package's rule that the parameters break.
    #[error("{0}")]
    Rule(String),
    #[error("{0} accepts clients without a password; pass --insecure if you trust the network")]
    Insecure(String),
    #[error(
        "a service must keep its package '{0}', its passwords and the types of its nodes; create a new service instead"
    )]
    OtherPackage(String),
    #[error(
        "the new package would delete nodes of the type '{0}'; make their count a parameter, and pass it with --set"
    )]
    FewerNodes(String),
    #[error(transparent)]
    Port(#[from] PortError),
    #[error("the package fixes the number of nodes of the type '{0}'")]
    FixedCount(String),
    #[error(
        "invalid indexes: must ascend from {0} or higher to at most 999999, because indexes are never reused"
    )]
    Indexes(u32),
    #[error("the plan '{0}' has not ended; wait, or use `mezzo service plan cancel`")]
    PlanExists(String),
    #[error("none of these nodes is stopped; `mezzo service status` shows their states")]
    NotStopped,
    #[error(
        "the service '{0}' has no earlier configuration that worked; change it with `mezzo service update`"
    )]
    NoRelease(String),
    #[error("too many {0}: the limit is {1}")]
    Limit(&'static str, usize),
    #[error("the node {0} cannot be launched: {1}; shorten the parameters or the package's files")]
    LargeLaunch(String, SizeError),
    #[error("{0}; use fewer nodes, fewer settings for single nodes, or a shorter role")]
    LargeRecord(SizeError),
    #[error(
        "the role '{role}' cannot have more {what}: {excess}; `mezzo service delete --data` deletes a service with all its data"
    )]
    Share { role: String, what: &'static str, excess: Excess },
}

impl Error {
    pub(crate) fn unknown<'a>(
        kind: &'static str,
        name: &str,
        known: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        let known = Vec::from_iter(known.into_iter().map(String::as_str));
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Error::Unknown { kind, name: name.to_owned(), known }
    }

    pub(crate) fn check_limit(what: &'static str, count: usize, max: usize) -> Result<(), Self> {
        if count > max { Err(Error::Limit(what, max)) } else { Ok(()) }
    }
}

/// The reason why a node could never get a port. `parameter` is the parameter that sets the port.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    #[error(
        "too few agents offer the port {number}: {hostname} has only the ports {offered}; choose another port {}, or add {number} to the ports in the agents' --resources",
        port_setting(.parameter.as_deref(), "same")
    )]
    Unoffered { number: u16, hostname: String, offered: Ranges, parameter: Option<String> },
    #[error(
        "too few agents offer the port {number}: another service keeps it on {hostname}; choose another port {}",
        port_setting(.parameter.as_deref(), "same")
    )]
    Occupied { number: u16, hostname: String, parameter: Option<String> },
    #[error(
        "no {needed} agents offer the same port; give the agents equal ports in --resources, or give each node its own port {}",
        port_setting(.parameter.as_deref(), "auto")
    )]
    NoneInCommon { needed: usize, parameter: Option<String> },
    #[error(
        "{node} and {rival} cannot both have the port {number}, because they share an agent; first move one of these nodes with `mezzo service node replace`"
    )]
    OneAgent { number: u16, node: String, rival: String },
    #[error("two ports of {node} have the number {number}; give each port its own number")]
    Repeated { number: u16, node: String },
    #[error(
        "the package has a new port that is not `auto`, which the existing node {0} cannot get; first add the port as `auto`"
    )]
    Added(String),
}

fn port_setting(parameter: Option<&str>, value: &str) -> String {
    match parameter {
        Some(parameter) => format!("with --set {parameter}={value}"),
        None => format!("with `{value}` in the package"),
    }
}

/// The reason why a hold cannot end.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    #[error("the service '{0}' is not held, so it has no tasks to adopt")]
    NotHeld(String),
    #[error(
        "could not find the pod or the agent of the task {0}; wait until its agent has registered, and check that the scheduler has the permission view_executors"
    )]
    Pod(String),
    #[error(
        "{0} would start on an empty volume, but may have data that is newer than the backup; wait until all agents have registered, or pass --force to give up that data"
    )]
    EmptyVolume(String),
    #[error(
        "the running tasks belong to another service '{0}' that is newer than the backup, and cannot be adopted; pass --force to start the service of the backup beside them"
    )]
    OtherService(String),
}

/// The reason why a password cannot change now.
#[derive(Debug, thiserror::Error)]
pub enum PasswordError {
    #[error("the last change of '{0}' has not ended; wait, or use `mezzo service plan cancel`")]
    Unfinished(String),
    #[error(
        "'{0}' already has two valid values; first run `mezzo service update` with --retire {0}"
    )]
    Overlapping(String),
    #[error(
        "{0} runs a package that cannot change this password; first finish `mezzo service update --package`"
    )]
    OldPackage(String),
    #[error(
        "this plan runs only when '{0}' changes; use `mezzo service update` with --generate {0}"
    )]
    ManualRun(String),
}

/// The reason why a parameter cannot have a value.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error("{0} is not of the type {1}")]
    Type(Value, ParameterType),
    #[error("{0} is below the minimum of {1}")]
    Below(f64, f64),
    #[error("{0} is above the maximum of {1}")]
    Above(f64, f64),
    #[error("{0} is not one of {1}")]
    Choice(Value, Box<Value>),
    #[error(
        "{0} is not a time with a zone; use the form '2027-01-04 10:15Z' or '2027-01-04 11:15:30+01:00'"
    )]
    Time(Value),
    #[error("{0} is in the future; check the date and the zone")]
    Future(Value),
    #[error("it has no default; pass a value with --set")]
    Missing,
    #[error("a password must not be empty")]
    EmptyPassword,
    #[error("'{0}' is not the name of an image; use the form NAME:TAG")]
    Image(String),
    /// The value is omitted, because it may contain a password.
    #[error("it must be a URL such as https://HOST/PATH, or an absolute path on the agents")]
    Location,
    #[error("it cannot change after the service is created")]
    Fixed,
    #[error("the service's package cannot change this password")]
    FixedPassword,
    #[error("it cannot be both set and generated")]
    SetAndGenerated,
    #[error("it comes from the joined service '{0}'; leave it out")]
    Inherited(String),
    #[error("only a new service can join another service")]
    LateJoin,
    #[error(transparent)]
    Secret(#[from] SecretNameError),
    #[error("it must be the same for all nodes")]
    NotPerNode,
    #[error("'{0}' is not a service of the package {1}; create that service first")]
    Service(String, String),
    #[error(
        "the package of the service '{0}' lacks a needed value; first run `mezzo service update {0} --package {1}`"
    )]
    OlderService(String, String),
    #[error(transparent)]
    Placement(#[from] ConstraintError),
    #[error(transparent)]
    Role(#[from] RoleError),
}

impl ValueError {
    /// Explains why the service `name` does not supply the values of `package`.
    pub(crate) fn unusable_service(name: &str, found: Option<&Service>, package: &str) -> Self {
        if found.is_some_and(|service| service.definition().package.spec.name == package) {
            Self::OlderService(name.to_owned(), package.to_owned())
        } else {
            Self::Service(name.to_owned(), package.to_owned())
        }
    }
}

/// A mistake in a file of a package. Lines count from 1.
#[derive(Debug, thiserror::Error)]
#[error("{file}:{line}: {message}")]
pub struct PackageError {
    pub file: String,
    pub line: usize,
    pub message: String,
}

impl PackageError {
    pub(crate) fn new(file: &str, line: usize, message: impl ToString) -> Self {
        Self { file: file.to_owned(), line, message: message.to_string() }
    }
}

/// A stored record that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Newer(#[from] mezzo_format::NewerFormat),
    #[error("could not read the record '{key}'; a newer version may have written it")]
    Format { key: String, source: serde_json::Error },
    #[error("the leading master lacks the key that encrypted the record '{key}'")]
    Undecryptable { key: String },
}
