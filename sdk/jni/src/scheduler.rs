//! The native methods of `MesosSchedulerDriver`. Overloaded methods are exported with their
//! signatures.
//!
//! - A launch without a master gives `TASK_LOST`, or `TASK_DROPPED` with `PARTITION_AWARE`.
//! - If the master refuses a launch or other operations, the driver declines the offers, and
//!   reports the tasks as failed.
//! - The driver aborts and calls `error` if the master refuses the framework, or if another
//!   scheduler has taken it over. It also aborts if a callback throws an exception.
//! - A null argument, or `acknowledgeStatusUpdate` with implicit acknowledgements, throws a
//!   `RuntimeException`.
//! - Unlike with libmesos, an aborted scheduler holds its offers until it calls `stop` or exits.

mod sender;
mod settings;
mod subscription;

use jni::objects::JObject;
use jni::{Env, EnvUnowned, jni_mangle};
use mezzo_sdk::v1::scheduler::call::Type;
use mezzo_sdk::v1::scheduler::{Call, call};
use mezzo_sdk::v1::{self, offer};

use self::sender::Sender;
use self::settings::Settings;
use self::subscription::Subscription;
use crate::callback::Listener;
use crate::driver::{RUNTIME, Status};
use crate::error::{Error, Result};
use crate::java::{bytes, collection, message, optional, string};

type Driver = crate::driver::Driver<Sender>;

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn initialize(env: EnvUnowned, this: JObject) {
    Driver::initialize(env, this);
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn finalize(env: EnvUnowned, this: JObject) {
    Driver::finalize(env, this);
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn start<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    Driver::method(env, &this, |env, driver| {
        let subscribe = Subscription::open(Settings::read(env, &this)?, driver.state.clone());
        driver.start(env.get_java_vm()?, Listener::of(env, &this, "Scheduler")?, subscribe)
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn stop<'a>(env: EnvUnowned<'a>, this: JObject, failover: bool) -> JObject<'a> {
    Driver::method(env, &this, |_, driver| {
        if !failover && matches!(driver.status(), Status::Running | Status::Aborted) {
            RUNTIME.block_on(driver.state.send(of_type(Type::Teardown)));
        }
        // Most frameworks exit as soon as `join` returns, so finish the calls first.
        RUNTIME.block_on(driver.state.flush());
        Ok(driver.stop())
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn abort<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    Driver::method(env, &this, |_, driver| Ok(driver.abort()))
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn join<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    Driver::method(env, &this, |_, driver| Ok(driver.join()))
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn request_resources<'a>(env: EnvUnowned<'a>, this: JObject, requests: JObject) -> JObject<'a> {
    send(env, &this, |env| {
        let requests = collection(env, requests, message)?;
        Ok(Call { request: Some(call::Request { requests }), ..of_type(Type::Request) })
    })
}

#[jni_mangle(
    "org.apache.mesos.MesosSchedulerDriver",
    "launchTasks",
    "(Lorg/apache/mesos/Protos$OfferID;Ljava/util/Collection;Lorg/apache/mesos/Protos$Filters;)"
)]
pub fn launch_on_offer<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    offer: JObject,
    tasks: JObject,
    filters: JObject,
) -> JObject<'a> {
    send(env, &this, |env| {
        Ok(accept(vec![message(env, offer)?], launch(env, tasks)?, optional(env, filters)?))
    })
}

#[jni_mangle(
    "org.apache.mesos.MesosSchedulerDriver",
    "launchTasks",
    "(Ljava/util/Collection;Ljava/util/Collection;Lorg/apache/mesos/Protos$Filters;)"
)]
pub fn launch_on_offers<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    offers: JObject,
    tasks: JObject,
    filters: JObject,
) -> JObject<'a> {
    send(env, &this, |env| {
        Ok(accept(collection(env, offers, message)?, launch(env, tasks)?, optional(env, filters)?))
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn accept_offers<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    offers: JObject,
    operations: JObject,
    filters: JObject,
) -> JObject<'a> {
    send(env, &this, |env| {
        let operations = collection(env, operations, message)?;
        Ok(accept(collection(env, offers, message)?, operations, optional(env, filters)?))
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn decline_offer<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    offer: JObject,
    filters: JObject,
) -> JObject<'a> {
    send(env, &this, |env| {
        let offer_ids = vec![message(env, offer)?];
        let filters = optional(env, filters)?;
        Ok(Call { decline: Some(call::Decline { offer_ids, filters }), ..of_type(Type::Decline) })
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn kill_task<'a>(env: EnvUnowned<'a>, this: JObject, task: JObject) -> JObject<'a> {
    send(env, &this, |env| {
        let kill = call::Kill { task_id: message(env, task)?, ..Default::default() };
        Ok(Call { kill: Some(kill), ..of_type(Type::Kill) })
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver", "reviveOffers", "()")]
pub fn revive_all<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    send(env, &this, |_| Ok(of_type(Type::Revive)))
}

/// Does nothing for an empty collection, which would mean all roles on the wire.
#[jni_mangle("org.apache.mesos.MesosSchedulerDriver", "reviveOffers", "(Ljava/util/Collection;)")]
pub fn revive_roles<'a>(env: EnvUnowned<'a>, this: JObject, roles: JObject) -> JObject<'a> {
    send(env, &this, |env| {
        let roles = collection(env, roles, string)?;
        if roles.is_empty() {
            return Ok(None);
        }
        Ok(Some(Call { revive: Some(call::Revive { roles }), ..of_type(Type::Revive) }))
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver", "suppressOffers", "()")]
pub fn suppress_all<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    send(env, &this, |_| Ok(of_type(Type::Suppress)))
}

/// Does nothing for an empty collection, which would mean all roles on the wire.
#[jni_mangle("org.apache.mesos.MesosSchedulerDriver", "suppressOffers", "(Ljava/util/Collection;)")]
pub fn suppress_roles<'a>(env: EnvUnowned<'a>, this: JObject, roles: JObject) -> JObject<'a> {
    send(env, &this, |env| {
        let roles = collection(env, roles, string)?;
        if roles.is_empty() {
            return Ok(None);
        }
        Ok(Some(Call { suppress: Some(call::Suppress { roles }), ..of_type(Type::Suppress) }))
    })
}

/// Does nothing for an update that needs no acknowledgement.
#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn acknowledge_status_update<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    status: JObject,
) -> JObject<'a> {
    send(env, &this, |env| {
        if settings::acknowledges_implicitly(env, &this)? {
            return Err(Error::ImplicitAcknowledgements);
        }
        let v1::TaskStatus { agent_id, task_id, uuid, .. } = message(env, status)?;
        Ok(agent_id.zip(uuid).map(|(agent_id, uuid)| Call {
            acknowledge: Some(call::Acknowledge { agent_id, task_id, uuid }),
            ..of_type(Type::Acknowledge)
        }))
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn send_framework_message<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    executor: JObject,
    agent: JObject,
    data: JObject,
) -> JObject<'a> {
    send(env, &this, |env| {
        let executor_id = message(env, executor)?;
        let agent_id = message(env, agent)?;
        let message = call::Message { executor_id, agent_id, data: bytes(env, data)?.into() };
        Ok(Call { message: Some(message), ..of_type(Type::Message) })
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn reconcile_tasks<'a>(env: EnvUnowned<'a>, this: JObject, statuses: JObject) -> JObject<'a> {
    send(env, &this, |env| {
        let tasks = collection(env, statuses, |env, status| {
            let v1::TaskStatus { task_id, agent_id, .. } = message(env, status)?;
            Ok(call::reconcile::Task { task_id, agent_id })
        })?;
        Ok(Call { reconcile: Some(call::Reconcile { tasks }), ..of_type(Type::Reconcile) })
    })
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn update_framework<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    framework: JObject,
    suppressed_roles: JObject,
) -> JObject<'a> {
    update_framework_with_constraints(env, this, framework, suppressed_roles, JObject::null())
}

#[jni_mangle("org.apache.mesos.MesosSchedulerDriver")]
pub fn update_framework_with_constraints<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    framework: JObject,
    suppressed_roles: JObject,
    constraints: JObject,
) -> JObject<'a> {
    send(env, &this, |env| {
        let update = call::UpdateFramework {
            framework_info: settings::with_defaults(message(env, framework)?),
            suppressed_roles: collection(env, suppressed_roles, string)?,
            offer_constraints: optional(env, constraints)?,
        };
        Ok(Call { update_framework: Some(Box::new(update)), ..of_type(Type::UpdateFramework) })
    })
}

/// Sends the call that `build` returns, if the driver is running. Returns the driver's status.
fn send<'a, C: Into<Option<Call>>>(
    env: EnvUnowned<'a>,
    this: &JObject,
    build: impl FnOnce(&mut Env) -> Result<C>,
) -> JObject<'a> {
    Driver::if_running(env, this, |env, sender| {
        if let Some(call) = build(env)?.into() {
            RUNTIME.block_on(sender.send(call));
        }
        Ok(())
    })
}

fn of_type(kind: Type) -> Call {
    Call { r#type: Some(kind as i32), ..Default::default() }
}

fn accept(
    offer_ids: Vec<v1::OfferId>,
    operations: Vec<offer::Operation>,
    filters: Option<v1::Filters>,
) -> Call {
    Call { accept: Some(call::Accept { offer_ids, operations, filters }), ..of_type(Type::Accept) }
}

fn launch(env: &mut Env, tasks: JObject) -> Result<Vec<offer::Operation>> {
    Ok(vec![mezzo_sdk::operation::launch(collection(env, tasks, message::<v1::TaskInfo>)?)])
}
