//! Gets the first certificates of a machine or user, renews them, and gives them up.

use std::time::SystemTime;

use http::StatusCode;
use mezzo_access::{Identity, IdentityFlags};

use crate::api::{
    Checks, JOIN_PATH, JoinRequest, JoinResponse, LEAVE_PATH, LeaveRequest, LeaveStep, RENEW_PATH,
    Renewal, SigningRequest,
};
use crate::transport::{Transport, Trust};
use crate::validity::is_valid_at;
use crate::{Directory, EnrollmentError, Holder, Intent, Machine, Token, User};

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

/// Redeems a token, and fills the directories. A user passes no machine, and one directory for
/// [`Holder::User`]. The leader refuses a machine that fails the `checks`.
///
/// The keys are stored before the request is sent. A join can therefore be repeated at any point,
/// even if its token works only once or has expired since.
///
/// # Errors
/// No master proves that it has the token's CA, the leader refuses the token or a name, or a file
/// cannot be written.
pub async fn join(
    token: &Token,
    machine: Option<&Machine>,
    checks: &Checks,
    directories: &[(Holder, Directory)],
) -> Result<Joined> {
    let transport = Transport::new(Trust::Pinned(token.ca), &token.masters.join(","))?;
    let request = |sign: fn(&Directory) -> Result<SigningRequest>| -> Result<JoinRequest> {
        let requests =
            directories.iter().map(|(holder, directory)| Ok((*holder, sign(directory)?)));
        let requests = requests.collect::<Result<_>>()?;
        Ok(JoinRequest {
            secret: token.secret.clone(),
            machine: machine.cloned(),
            requests,
            checks: checks.clone(),
        })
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
    for (holder, directory) in directories {
        directory.install(*holder, response)?;
    }
    Ok(())
}

/// Renews a user's certificate and list of masters, unless that happened recently. Works after the
/// certificate has expired. Does nothing for a daemon's certificate, or for a certificate that the
/// cluster does not manage.
///
/// # Errors
/// The masters are unreachable or refuse the key, or a file cannot be written. The old certificate
/// may still be valid.
pub async fn renew_if_due(flags: &IdentityFlags) -> Result<()> {
    let Some(directory) = Directory::of(flags) else { return Ok(()) };
    let enrollment = directory.enrollment()?;
    let is_fresh =
        directory.certificate_age().is_some_and(|age| age < enrollment.renewal_interval())
            && directory.is_valid_at(SystemTime::now());
    if is_fresh || enrollment.subject.holder.is_daemon() {
        return Ok(());
    }
    let renewal = request_renewal(&directory, &Identity::read(flags)?).await?;
    directory.save_masters(&renewal.masters)?;
    directory.save_certificate(&renewal.certificate)
}

pub(crate) async fn request_renewal(directory: &Directory, identity: &Identity) -> Result<Renewal> {
    let transport = anonymous_transport(directory, identity)?;
    let renewal: Renewal = transport.call_once(RENEW_PATH, &directory.renewal_request()?).await?;
    // A leader with a wrong clock must not replace a certificate that works.
    if !is_valid_at(&renewal.certificate, SystemTime::now()) {
        return Err(EnrollmentError::IssuerClock);
    }
    Ok(renewal)
}

/// Takes a step towards the removal of this machine. `directory` belongs to the machine's
/// [main daemon](crate::Member::main_holder). Succeeds if the machine is already removed.
///
/// # Errors
/// The masters are unreachable, or would have no quorum without this machine.
pub async fn leave(directory: &Directory, step: LeaveStep) -> Result<()> {
    let transport = anonymous_transport(directory, &Identity::read(&directory.identity_flags())?)?;
    let request = LeaveRequest { proof: directory.proof(Intent::Leave)?, step };
    match transport.call(LEAVE_PATH, &request).await {
        Err(EnrollmentError::Refused { status: StatusCode::GONE, .. }) => Ok(()),
        outcome => outcome,
    }
}

/// Presents no certificate, because an expired certificate would fail the handshake.
fn anonymous_transport(directory: &Directory, identity: &Identity) -> Result<Transport> {
    Transport::new(Trust::Identity(identity.anonymous()), &directory.masters()?)
}
