//! The reasons why an app cannot have a route.

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::routing::PortRanges;
use mezzo_limits::Excess;

use crate::Claim;

/// The reason why a route is refused. The text continues a sentence about the route, and names no
/// other app or role.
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
        "is in the domain '{domain}', which is assigned to another role; choose another host, or use that role"
    )]
    Assigned { domain: String, role: String },
    #[error("has a port that is assigned to another role; choose another port, or use that role")]
    PortAssigned { role: String },
    #[error(
        "stays with another role until {until}, because that role has published it; wait until then, or ask an administrator for `mezzo domain free {claim}`"
    )]
    Retained { claim: Claim, role: String, until: Timestamp },
    #[error(
        "is one host too many for its role: {0}; removed routes count for seven days, so use a host from `mezzo domain claims`, or ask an administrator for `mezzo domain free`"
    )]
    TooManyHosts(Excess),
    #[error(
        "is one TCP port too many for its role: {0}; removed routes count for seven days, so use a port from `mezzo domain claims`, or ask an administrator to assign the port or to allow more ports"
    )]
    TooManyPorts(Excess),
    #[error("was freed by an administrator; remove its label, or ask the administrator")]
    Freed,
    #[error(
        "has a host that belongs to another group; choose another host, or ask an administrator"
    )]
    OtherGroup { role: String },
    #[error(
        "is shared with an app that has another protocol or timeout; change these apps together with `mezzo app apply`"
    )]
    OtherSettings,
    #[error(
        "has another certificate than the other routes of its host; name the certificate in only one route"
    )]
    OtherCertificate,
    #[error(
        "shares its host with another route, but a host whose TLS is passed through can have only tls://HOST and http://HOST; choose another host"
    )]
    Passthrough,
    #[error("has a port that belongs to another app; choose another port")]
    PortInUse { role: String },
    #[error("has a port that is reserved for SSH or a daemon of Mezzo; choose another port")]
    PortReserved,
    #[error(
        "has a port outside the allowed TCP ports ({0}); choose an allowed port, or ask an administrator for `mezzo cluster router --tcp-ports`"
    )]
    PortNotAllowed(PortRanges),
}

impl RouteError {
    /// Returns the text, with the role that has the host or port if the reader may view that role.
    pub fn describe(&self, may_view_role: &dyn Fn(&str) -> bool) -> String {
        match self {
            Self::Assigned { role, .. }
            | Self::PortAssigned { role }
            | Self::Retained { role, .. }
            | Self::OtherGroup { role }
            | Self::PortInUse { role }
                if may_view_role(role) =>
            {
                format!("{self} (the owner has the role '{role}')")
            }
            _ => self.to_string(),
        }
    }
}
