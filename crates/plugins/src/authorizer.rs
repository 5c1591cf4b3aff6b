//! ACLs that an authorizer plugin keeps up to date.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_access::{AclsFlag, CurrentAcls};
use mezzo_authorization::Acls;
use mezzo_proto::plugin::v1::WatchRequest;
use mezzo_proto::plugin::v1::authorizer_client::AuthorizerClient;
use mezzo_types::{Backoff, Pauses};
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;

use crate::health::Health;
use crate::{Monitor, socket};

pub(crate) const NAME: &str = "acls";
/// Initial and maximum delay between attempts to reach the plugin. The delay doubles each time.
const PAUSES: Pauses = Pauses { first: Duration::from_millis(50), longest: Duration::from_secs(5) };

/// Returns the ACLs that `--acls` specifies; without the flag, everything is allowed. An authorizer
/// plugin is watched until all clones of the result are dropped. Requires a tokio runtime.
pub fn current_acls(flag: Option<&AclsFlag>) -> CurrentAcls {
    monitored_acls(flag, &Monitor::default())
}

/// Like [`current_acls`], but also adds an authorizer plugin to `monitor`.
pub fn monitored_acls(flag: Option<&AclsFlag>, monitor: &Monitor) -> CurrentAcls {
    match flag {
        None => CurrentAcls::default(),
        Some(AclsFlag::Fixed(acls)) => CurrentAcls::from(Arc::clone(acls)),
        Some(AclsFlag::File(acls)) => acls.clone(),
        Some(AclsFlag::Authorizer(socket)) => {
            let (sender, receiver) = watch::channel(Arc::new(Acls::closed()));
            tokio::spawn(follow(socket.clone(), sender, monitor.add(NAME, socket)));
            CurrentAcls::from(receiver)
        }
    }
}

async fn follow(socket: PathBuf, sender: watch::Sender<Arc<Acls>>, health: Arc<Health>) {
    let channel = socket::channel(&socket);
    let mut backoff = Backoff::without_jitter(PAUSES);
    let mut is_unreachable = false;
    let mut is_first = true;

    loop {
        let started_at = Instant::now();
        // Cancelling `listen` loses nothing: it is cancelled only when all receivers of the ACLs
        // have been dropped.
        let result = tokio::select! {
            result = listen(&channel, &sender, &health, &mut is_first) => result,
            () = sender.closed() => return,
        };

        // Reset the backoff only if the connection lasted for a while. A plugin that keeps
        // disconnecting thus counts as one outage, with growing delays and a single warning.
        if started_at.elapsed() > PAUSES.longest {
            backoff.reset();
            is_unreachable = false;
        }

        let reason = result.err().map_or(
            "the authorizer plugin closed the stream of ACL updates".to_owned(),
            |status| status.to_string(),
        );
        health.set_down(&reason);
        if !std::mem::replace(&mut is_unreachable, true) {
            tracing::warn!(
                socket = %socket.display(),
                reason,
                "the authorizer plugin does not answer; its last ACLs stay in effect; if the \
                 plugin has not sent any ACLs yet, every action is denied"
            );
        }

        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Watches the authorizer plugin, and publishes each valid set of ACLs that the plugin sends
/// through `sender`. Returns when the plugin's stream ends.
async fn listen(
    channel: &Channel,
    sender: &watch::Sender<Arc<Acls>>,
    health: &Health,
    is_first: &mut bool,
) -> Result<(), Status> {
    let mut client = AuthorizerClient::new(channel.clone());
    let mut policies = client.watch(WatchRequest {}).await?.into_inner();
    while let Some(policy) = policies.message().await? {
        let parsed = policy.acls.parse::<Acls>();
        health.set_up();
        health.count(&parsed);

        match parsed {
            Ok(acls) => {
                let is_first = std::mem::take(is_first);
                let has_changed = sender.send_if_modified(|current| {
                    let has_changed = is_first || **current != acls;
                    *current = Arc::new(acls);
                    has_changed
                });
                if has_changed {
                    tracing::info!("received new ACLs from the authorizer plugin");
                }
            }
            Err(error) => {
                tracing::error!(
                    %error,
                    "the authorizer plugin sent invalid ACLs; keeping the previous ACLs"
                );
            }
        }
    }
    Ok(())
}
