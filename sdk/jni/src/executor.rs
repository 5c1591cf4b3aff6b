//! The native methods of `MesosExecutorDriver`.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use jni::objects::JObject;
use jni::{EnvUnowned, jni_mangle};
use mezzo_sdk::{CallError, Executor, ExecutorCalls, ExecutorEvent, ExecutorEvents};
use nix::sys::signal::{Signal, raise};

use crate::callback::{Callback, Listener};
use crate::driver::{Callbacks, RUNTIME};
use crate::error::{Result, warn};
use crate::java;

type State = OnceLock<ExecutorCalls>;
type Driver = crate::driver::Driver<State>;

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn initialize(env: EnvUnowned, this: JObject) {
    Driver::initialize(env, this);
}

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn finalize(env: EnvUnowned, this: JObject) {
    Driver::finalize(env, this);
}

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn start<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    Driver::method(env, &this, |env, driver| {
        let subscribe = Subscription::open(driver.state.clone());
        driver.start(env.get_java_vm()?, Listener::of(env, &this, "Executor")?, subscribe)
    })
}

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn stop<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    Driver::method(env, &this, |_, driver| Ok(driver.stop()))
}

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn abort<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    Driver::method(env, &this, |_, driver| Ok(driver.abort()))
}

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn join<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    Driver::method(env, &this, |_, driver| Ok(driver.join()))
}

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn send_status_update<'a>(env: EnvUnowned<'a>, this: JObject, status: JObject) -> JObject<'a> {
    Driver::if_running(env, &this, |env, state| {
        java::message(env, status).map(|status| send(state, async |to| to.update(status).await))
    })
}

#[jni_mangle("org.apache.mesos.MesosExecutorDriver")]
pub fn send_framework_message<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    data: JObject,
) -> JObject<'a> {
    Driver::if_running(env, &this, |env, state| {
        java::bytes(env, data).map(|data| send(state, async |to| to.message(data).await))
    })
}

/// Waits for the agent's response, so that an executor can exit right after its last update.
fn send(
    state: &State,
    call: impl AsyncFnOnce(&ExecutorCalls) -> std::result::Result<(), CallError>,
) {
    match state.get() {
        Some(calls) => RUNTIME.block_on(call(calls)).unwrap_or_else(warn),
        None => warn("dropped a call: the executor is not registered yet"),
    }
}

struct Subscription {
    events: ExecutorEvents,
    shutdown_grace: Duration,
    is_registered: bool,
    is_shutting_down: bool,
}

impl Subscription {
    async fn open(state: Arc<State>) -> Result<Self> {
        let executor = Executor::from_env()?;
        let shutdown_grace = executor.environment().shutdown_grace;
        let (calls, events) = executor.start().await?;
        state.get_or_init(|| calls);
        Ok(Self { events, shutdown_grace, is_registered: false, is_shutting_down: false })
    }

    fn translate(&mut self, event: ExecutorEvent) -> Option<Callback> {
        Some(match event {
            ExecutorEvent::Subscribed { agent, .. } if self.is_registered => {
                Callback::new("reregistered").message("SlaveInfo", &agent)
            }
            ExecutorEvent::Subscribed { executor, framework, agent, .. } => {
                self.is_registered = true;
                Callback::new("registered")
                    .message("ExecutorInfo", &executor)
                    .message("FrameworkInfo", &framework)
                    .message("SlaveInfo", &agent)
            }
            ExecutorEvent::Launch(task) => Callback::new("launchTask").message("TaskInfo", &task),
            ExecutorEvent::Kill { task_id, .. } => {
                Callback::new("killTask").message("TaskID", &task_id)
            }
            ExecutorEvent::Message(data) => Callback::new("frameworkMessage").bytes(data),
            ExecutorEvent::Disconnected { .. } => Callback::new("disconnected"),
            ExecutorEvent::Shutdown => {
                self.is_shutting_down = true;
                // Many executors ignore `shutdown`, because Mesos' driver kills them. The agent may
                // be gone.
                let grace_period = tokio::time::sleep(self.shutdown_grace);
                RUNTIME.spawn(async {
                    grace_period.await;
                    raise(Signal::SIGKILL)
                });
                Callback::new("shutdown")
            }
            _ => return None,
        })
    }
}

impl Callbacks for Subscription {
    async fn next(&mut self) -> Result<Callback> {
        while !self.is_shutting_down {
            let event = self.events.next().await?;
            if let Some(callback) = self.translate(event) {
                return Ok(callback);
            }
        }
        std::future::pending().await
    }
}
