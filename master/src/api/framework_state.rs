//! The API for the state of frameworks: `POST /api/v1/state` and the gRPC service `State`.

use std::time::Duration;

use http::Extensions;
use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::Action;
use mezzo_master_authority::ENROLLMENT_NAMESPACE;
use mezzo_master_core::{COMMAND_BYTES_MAX, Refusal};
use mezzo_master_relay::SESSIONS_NAMESPACE;
use mezzo_master_secrets::{SECRETS_NAMESPACE, StateValues};
use mezzo_proto::v1::state::{self, Call, GetLease, Lease, Release, call};
use mezzo_proto::{decode_checked, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::unary::UnaryCall;
use super::{Context, Encoding};
use crate::leader::framework_state::StateAnswer;
use crate::leader::handle::{Handle, LeaderGone};

pub(crate) const STATE_PATH: &str = "/api/v1/state";
pub(crate) const STATE_GRPC_PATH: &str = "/mezzo.v1.state.State/Invoke";

/// Maximum size of a request: the largest write, with room for Base64 in JSON.
const CALL_BYTES_MAX: usize = 2 * COMMAND_BYTES_MAX;
/// Maximum time for which `GetLease` waits. Proxies commonly close a connection that is silent for
/// a minute.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Pause after a probe has shown that the machine of a silent holder is running.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

impl UnaryCall for Call {
    type Response = state::Response;

    const BYTES_MAX: usize = CALL_BYTES_MAX;

    fn parse(encoding: Encoding, body: &[u8]) -> Result<Self, Refusal> {
        let call = match encoding {
            Encoding::Json => json::from_slice(body).map_err(Refusal::invalid),
            Encoding::Protobuf => decode_checked(body).map_err(Refusal::invalid),
        };
        call.map_err(|error| error.context("could not parse the call"))
    }

    async fn execute(
        self,
        context: &Context,
        extensions: &Extensions,
    ) -> Result<state::Response, Refusal> {
        invoke(context, &Caller::of(extensions), self).await
    }
}

async fn invoke(
    context: &Context,
    caller: &Caller,
    mut call: Call,
) -> Result<state::Response, Refusal> {
    if let namespace @ (SESSIONS_NAMESPACE | ENROLLMENT_NAMESPACE | SECRETS_NAMESPACE) =
        call.namespace.as_str()
    {
        return Err(Refusal::invalid(format!(
            "the namespace '{namespace}' is reserved; choose another name"
        )));
    }

    let allowed = caller.check(Action::StoreState, Some(&call.namespace));
    if allowed.is_err() {
        AuditGuard::new(caller, format!("STATE namespace '{}'", call.namespace))
            .log_outcome(&allowed);
    }
    allowed?;

    let handle = context.handle_for(&call).map_err(Refusal::unavailable)?;
    let values = StateValues::new(&context.secrets, caller.name(), &call);
    values.encrypt(&mut call).await?;
    let answer = match call.call {
        Some(call::Call::GetLease(get)) => watch_lease(context, &handle, caller, call, get).await,
        _ => handle.call_state(caller.principal(), call).await,
    };

    let result = answer.map_err(Refusal::unavailable)?.result;
    handle.confirm().await.map_err(Refusal::unavailable)?;
    let mut response = result?;
    values.decrypt(&mut response)?;
    Ok(response)
}

/// Executes a `GetLease`, and repeats it whenever the known lease ends, is due to expire, or its
/// holder is due for a probe.
async fn watch_lease(
    context: &Context,
    handle: &Handle,
    caller: &Caller,
    call: Call,
    get: GetLease,
) -> Result<StateAnswer, LeaderGone> {
    let deadline = Instant::now() + Duration::from_millis(get.wait_ms).min(WAIT_MAX);
    let mut is_machine_lost = false;
    loop {
        let mut answer = handle.call_state(caller.principal(), call.clone()).await?;
        let lease = answer.result.as_ref().ok().and_then(|response| response.lease.as_ref());
        let known =
            lease.filter(|lease| lease.epoch == get.known_epoch && Instant::now() < deadline);
        let (Some(lease), Some(end)) = (known, &mut answer.lease_end) else { return Ok(answer) };

        let until_probe = time_until_probe(&get, lease);
        // The lease was read after the probe, so a renewal during the probe has kept it.
        if is_machine_lost && until_probe.is_zero() {
            return free_lease(handle, caller, call, lease).await;
        }

        let probing = async {
            if !until_probe.is_zero() {
                sleep(until_probe).await;
                return false;
            }
            let is_lost =
                context.holder_probes.is_machine_lost(&context.masters, &lease.address).await;
            if !is_lost {
                sleep(PROBE_PAUSE).await;
            }
            is_lost
        };
        let expiry = Instant::now() + Duration::from_millis(lease.remaining_ms);
        is_machine_lost = tokio::select! {
            _ = timeout_at(deadline.min(expiry), end.changed()) => false,
            is_lost = probing => is_lost,
        };
    }
}

fn time_until_probe(get: &GetLease, lease: &Lease) -> Duration {
    match (get.probe_after_ms, lease.silent_ms) {
        (0, _) => WAIT_MAX,
        // The holder may have failed together with the previous leader.
        (_, None) => Duration::ZERO,
        (after_ms, Some(silent_ms)) => {
            Duration::from_millis(after_ms.saturating_sub(silent_ms)).min(WAIT_MAX)
        }
    }
}

/// Releases the lease of a lost holder, and then executes `call`. The caller has the holder's
/// principal, so it could release the lease itself.
async fn free_lease(
    handle: &Handle,
    caller: &Caller,
    call: Call,
    lease: &Lease,
) -> Result<StateAnswer, LeaderGone> {
    let release = Some(call::Call::Release(Release {}));
    let release = Call { namespace: call.namespace.clone(), epoch: lease.epoch, call: release };
    let released = handle.call_state(caller.principal(), release).await?.result;
    if released.is_ok_and(|response| !response.fenced) {
        tracing::info!(
            namespace = call.namespace,
            holder = lease.address,
            "ended a lease early, because its holder's machine does not answer"
        );
    }
    handle.call_state(caller.principal(), call).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_only_on_request_after_an_election_or_a_missed_renewal() {
        let wait = |probe_after_ms, silent_ms| {
            let get = GetLease { probe_after_ms, ..GetLease::default() };
            time_until_probe(&get, &Lease { silent_ms, ..Lease::default() })
        };
        assert_eq!(wait(0, None), WAIT_MAX);
        assert_eq!(wait(1500, None), Duration::ZERO);
        assert_eq!(wait(1500, Some(500)), Duration::from_secs(1));
        assert_eq!(wait(1500, Some(2000)), Duration::ZERO);
    }
}
