//! Gets the first certificates of a machine or user, and renews them.

use http::StatusCode;
use mezzo_access::{Identity, IdentityFlags};

use crate::api::{JOIN_PATH, JoinRequest, JoinResponse, RENEW_PATH, Renewal, SigningRequest};
use crate::transport::{Transport, Trust};
use crate::{Directory, EnrollmentError, Holder, Machine, Token, User};

type Result<T> = std::result::Result<T, EnrollmentError>;

/// The result of a [`join`].
#[derive(Debug)]
pub struct Joined {
    /// The `host:port` of each master, without a master that is joining now.
    pub masters: Vec<String>,
    /// The content of the leader's ACL file, for a machine.
    pub acls: Option<String>,
    /// The user who has logged in.
    pub user: Option<User>,
}

/// Redeems a token, and fills the directories. A user passes no machine, and one directory for [`Holder::User`].
///
/// The keys are stored before the request is sent. A join can therefore be repeated at any point, even if its token
/// works only once or has expired since.
///
/// # Errors
/// No master proves that it has the token's CA, the leader refuses the token or a name, or a file cannot be written.
pub async fn join(
    token: &Token,
    machine: Option<&Machine>,
    directories: &[(Holder, Directory)],
) -> Result<Joined> {
    let transport = Transport::new(Trust::Pinned(token.ca), &token.masters.join(","))?;
    let request = |sign: fn(&Directory) -> Result<SigningRequest>| -> Result<JoinRequest> {
        let requests =
            directories.iter().map(|(holder, directory)| Ok((*holder, sign(directory)?)));
        let requests = requests.collect::<Result<_>>()?;
        Ok(JoinRequest { secret: token.secret.clone(), machine: machine.cloned(), requests })
    };
    let response = match transport.call(JOIN_PATH, &request(Directory::join_request)?).await {
        Err(EnrollmentError::Refused { status: StatusCode::GONE, .. }) => {
            transport.call(JOIN_PATH, &request(Directory::new_key_request)?).await?
        }
        response => response?,
    };
    install(directories, &response)?;
    Ok(Joined { masters: response.roster.masters, acls: response.acls, user: response.user })
}

pub(crate) fn install(directories: &[(Holder, Directory)], response: &JoinResponse) -> Result<()> {
    directories.iter().try_for_each(|(holder, directory)| directory.install(*holder, response))
}

/// Renews a user's certificate and list of masters, unless that happened recently. Works after the certificate has
/// expired. Does nothing for a daemon's certificate, or for a certificate that the cluster does not manage.
///
/// # Errors
/// The masters are unreachable or refuse the key, or a file cannot be written. The old certificate may still be valid.
pub async fn renew_if_due(flags: &IdentityFlags) -> Result<()> {
    let Some(directory) = Directory::of(flags) else { return Ok(()) };
    let enrollment = directory.enrollment()?;
    let is_fresh =
        directory.certificate_age().is_some_and(|age| age < enrollment.renewal_interval());
    if is_fresh || enrollment.subject.holder.is_daemon() {
        return Ok(());
    }
    let renewal = request_renewal(&directory, &Identity::read(flags)?).await?;
    directory.save_masters(&renewal.masters)?;
    directory.save_certificate(&renewal.certificate)
}

pub(crate) async fn request_renewal(directory: &Directory, identity: &Identity) -> Result<Renewal> {
    // Present no certificate, because an expired certificate would fail the handshake.
    let transport = Transport::new(Trust::Identity(identity.anonymous()), &directory.masters()?)?;
    transport.call_once(RENEW_PATH, &directory.renewal_request()?).await
}
