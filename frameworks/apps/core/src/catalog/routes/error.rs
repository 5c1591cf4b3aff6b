//! The reasons why an app cannot have a route.

use mezzo_apps_model::routing::PortRanges;

/// The reason why a route is refused. The text continues a sentence about the route, and names no
/// other app.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RouteError {
    #[error("is a name or address of the masters; choose another host")]
    Master,
    #[error(
        "is below '{0}', a name of the masters; choose another host, or ask an administrator for `mezzo domain assign`"
    )]
    BelowMaster(String),
    #[error(
        "may be an address of the masters; use a host name, such as NAME.localhost, or ask an administrator for `mezzo domain assign`"
    )]
    Address,
    #[error(
        "is in the domain '{0}', which is assigned to another role; choose another host, or use that role"
    )]
    Assigned(String),
    #[error(
        "has a host that belongs to another group; choose another host, or ask an administrator"
    )]
    OtherGroup,
    #[error(
        "is shared with an app that has another protocol or timeout; change these apps together with `mezzo app apply`"
    )]
    OtherSettings,
    #[error(
        "has another certificate than the other routes of its host; name the certificate in only one route"
    )]
    OtherCertificate,
    #[error("has a port that belongs to another app; choose another port")]
    PortInUse,
    #[error("has a port that is reserved for SSH or a daemon of Mezzo; choose another port")]
    PortReserved,
    #[error(
        "has a port outside the allowed TCP ports ({0}); choose an allowed port, or ask an administrator for `mezzo cluster router --tcp-ports`"
    )]
    PortNotAllowed(PortRanges),
}
