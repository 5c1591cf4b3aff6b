//! Renews the certificate from `mezzo login` when a command uses it.

use mezzo_telemetry::chain;

use crate::arguments::Global;
use crate::output::failure::warn;

/// Renews the certificate if that is due. A failure does not stop the command, because the old
/// certificate may still be valid. The command itself reports unavailable masters.
pub(crate) async fn renew_certificate(global: &Global) {
    if let Err(error) = mezzo_enrollment::renew_if_due(&global.identity).await
        && !error.is_temporary()
    {
        warn(&format!("could not renew your certificate: {}", chain(&error)));
    }
}
