//! The arguments of `MesosSchedulerDriver`'s constructor.

use jni::errors::Error::FieldNotFound;
use jni::objects::JObject;
use jni::{Env, jni_sig, jni_str};
use mezzo_sdk::{Acknowledgement, Credential, Identity, Scheduler, v1};
use nix::unistd::{Uid, User, gethostname};

use crate::error::Result;
use crate::identity;
use crate::java;

pub(super) struct Settings {
    pub(super) framework: v1::FrameworkInfo,
    master: String,
    suppressed_roles: Vec<String>,
    acknowledgement: Acknowledgement,
    credential: Option<v1::Credential>,
}

impl Settings {
    /// Reads the fields of the Java driver.
    pub(super) fn read(env: &mut Env, driver: &JObject) -> Result<Self> {
        let mut field = |name, signature| env.get_field(driver, name, signature)?.l();
        let master = field(jni_str!("master"), jni_sig!("Ljava/lang/String;"))?;
        let framework =
            field(jni_str!("framework"), jni_sig!("Lorg/apache/mesos/Protos$FrameworkInfo;"))?;
        let credential =
            field(jni_str!("credential"), jni_sig!("Lorg/apache/mesos/Protos$Credential;"))?;
        let suppressed_roles =
            match field(jni_str!("suppressedRoles"), jni_sig!("Ljava/util/Collection;")) {
                // Older jars, such as 1.4.3, lack the field.
                Err(FieldNotFound { .. }) => Vec::new(),
                Ok(roles) if roles.is_null() => Vec::new(),
                roles => java::collection(env, roles?, java::string)?,
            };

        Ok(Self {
            framework: with_defaults(java::message(env, framework)?),
            master: java::string(env, master)?,
            suppressed_roles,
            acknowledgement: if acknowledges_implicitly(env, driver)? {
                Acknowledgement::Automatic
            } else {
                Acknowledgement::Manual
            },
            credential: java::optional(env, credential)?,
        })
    }

    pub(super) fn into_scheduler(self) -> Result<Scheduler> {
        let mut identity = identity::from_environment()?;
        if let Some(v1::Credential { principal, secret }) = self.credential {
            let credential = Identity::from(Credential::new(principal, secret.unwrap_or_default()));
            identity = identity.with_auth_header(credential.auth_header().clone());
        }
        Ok(Scheduler::new(self.master.trim_start_matches("master@"), self.framework)
            .identity(identity)
            .suppressed_roles(self.suppressed_roles)
            .acknowledgement(self.acknowledgement))
    }
}

pub(super) fn acknowledges_implicitly(env: &mut Env, driver: &JObject) -> Result<bool> {
    Ok(env.get_field(driver, jni_str!("implicitAcknowledgements"), jni_sig!("Z"))?.z()?)
}

/// Fills in an empty user and host name, and drops an empty id, as Mesos' driver does.
pub(super) fn with_defaults(mut framework: v1::FrameworkInfo) -> v1::FrameworkInfo {
    if framework.user.is_empty()
        && let Ok(Some(user)) = User::from_uid(Uid::current())
    {
        framework.user = user.name;
    }
    if framework.hostname().is_empty() {
        framework.hostname = gethostname().ok().and_then(|name| name.into_string().ok());
    }
    framework.id.take_if(|id| id.value.is_empty());
    framework
}
