//! The delivery of values over one agent's connection.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use mezzo_limits::{Rate, TokenBucket};
use mezzo_master_core::Refusal;
use mezzo_proto::internal::v1::PrepareImage;
use mezzo_proto::internal::v1::master_to_agent::Message;
use mezzo_types::top_level_role;
use tokio::time::Instant;

use crate::Secrets;
use crate::launch::Launch;
use crate::services::{is_app_scheduler, storage_role};
use crate::store::Contents;

/// Bytes of values for one top-level role and agent. The limits of the agent's queue count only the
/// references, so small tasks with large values could otherwise delay the messages of other roles.
pub(crate) const RATE: Rate =
    Rate { per_second: NonZeroU64::new(8 << 20).unwrap(), burst: 64 << 20 };

/// Inserts values into the launches for one agent.
#[derive(Debug)]
pub struct Delivery {
    secrets: Secrets,
    connection: Connection,
}

#[derive(Debug)]
struct Connection {
    is_confidential: bool,
    started: Instant,
    /// The buckets for [`RATE`], by top-level role.
    buckets: BTreeMap<String, TokenBucket>,
}

impl Delivery {
    /// Begins a connection. `is_confidential` says that it uses TLS or loopback.
    pub fn new(secrets: Secrets, is_confidential: bool) -> Self {
        let connection =
            Connection { is_confidential, started: Instant::now(), buckets: BTreeMap::new() };
        Self { secrets, connection }
    }

    /// Replaces the references of a launch by values. A name that the store lacks is left to the
    /// agent. After a failure, the launch carries the reason and no stored value.
    pub fn insert_values(&mut self, message: &mut Message) {
        self.insert_values_at(self.connection.now_ns(), message);
    }

    /// Gives the image of a request the pull secret or the login that a launch would get.
    ///
    /// # Errors
    /// Returns the reason for which that launch would fail.
    pub fn insert_login(&mut self, request: &mut PrepareImage) -> Result<(), Refusal> {
        let Some(image) = request.image.as_mut().and_then(|image| image.docker.as_mut()) else {
            return Ok(());
        };
        let contents = self.secrets.contents();
        let now_ns = self.connection.now_ns();
        Ok(self.connection.launch(&contents, &request.role, now_ns).fill_image(image)?)
    }

    pub(crate) fn insert_values_at(&mut self, now_ns: u64, message: &mut Message) {
        let (role, framework) = match &*message {
            Message::RunTask(run) => (&run.role, &run.framework_info),
            Message::RunTaskGroup(run) => (&run.role, &run.framework_info),
            _ => return,
        };
        let contents = self.secrets.contents();
        let storage_role = framework.as_ref().and_then(|framework| storage_role(framework, role));
        if !contents.catalog.has_role(role) && storage_role.is_none() {
            return;
        }

        let is_app = framework.as_ref().is_some_and(is_app_scheduler);
        let mut launch = Launch {
            is_app,
            storage_role: storage_role.map(str::to_owned),
            ..self.connection.launch(&contents, role, now_ns)
        };
        let (result, secrets_error) = match message {
            Message::RunTask(run) => (launch.fill_single(run), &mut run.secrets_error),
            Message::RunTaskGroup(run) => (launch.fill_group(run), &mut run.secrets_error),
            _ => return,
        };
        if let Err(error) = result {
            self.secrets.failed_launches.inc();
            *secrets_error = Some(error.to_string());
        }
    }
}

impl Connection {
    fn launch<'a>(&'a mut self, contents: &'a Contents, role: &str, now_ns: u64) -> Launch<'a> {
        self.buckets.retain(|_, bucket| !bucket.is_full(now_ns));
        Launch {
            contents,
            role: role.to_owned(),
            is_app: false,
            storage_role: None,
            is_confidential: self.is_confidential,
            bucket: self.buckets.entry(top_level_role(role).to_owned()).or_default(),
            now_ns,
            bytes: 0,
        }
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}
