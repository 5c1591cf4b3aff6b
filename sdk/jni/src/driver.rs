//! The life cycle that the scheduler driver and the executor driver share.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, LazyLock};

use futures::FutureExt;
use jni::objects::JObject;
use jni::strings::JNIStr;
use jni::{Env, EnvUnowned, JavaVM, jni_sig, jni_str};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use crate::callback::{Callback, Listener};
use crate::error::{Error, Result, warn};
use crate::java::native_method;

/// Runs the connections of all drivers.
pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name("mezzo-io").enable_all();
    builder.build().expect("the process should be able to start a thread")
});

/// The private `long` field of both Java drivers that is reserved for the native library. It holds
/// a [`Handle`].
const HANDLE_FIELD: &JNIStr = jni_str!("__driver");
type Handle = Arc<dyn Any + Send + Sync>;

/// Stack size of a driver's thread. Callbacks get this much from libmesos, whose threads have
/// glibc's default size.
const STACK_BYTES: usize = 8 << 20;

/// `Protos.Status`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Status {
    #[default]
    NotStarted,
    Running,
    Aborted,
    Stopped,
}

/// The events of a subscription, translated to callbacks.
pub(crate) trait Callbacks {
    /// Waits for the next callback. Cancel-safe. An error aborts the driver.
    async fn next(&mut self) -> Result<Callback>;

    /// Runs when the driver has been aborted.
    async fn aborted(&self) {}
}

/// The native half of a Java driver. `S` is the state that is specific to schedulers or executors.
#[derive(Default)]
pub(crate) struct Driver<S> {
    status: watch::Sender<Status>,
    pub(crate) state: Arc<S>,
}

impl<S: Default + Send + Sync + 'static> Driver<S> {
    /// Creates a driver that the Java object owns.
    pub(crate) fn initialize(env: EnvUnowned, this: JObject) {
        let handle: Handle = Arc::new(Self::default());
        // SAFETY: Only this module uses the field, and always with the type `Handle`.
        native_method(env, |env| Ok(unsafe { env.set_rust_field(&this, HANDLE_FIELD, handle) }?));
    }

    /// Frees the driver, and closes the connection if the driver was aborted but never stopped.
    pub(crate) fn finalize(env: EnvUnowned, this: JObject) {
        native_method(env, |env| {
            Self::of(env, &this)?.stop();
            // SAFETY: As in `initialize`.
            let _: Handle = unsafe { env.take_rust_field(&this, HANDLE_FIELD) }?;
            Ok(())
        });
    }

    fn of(env: &mut Env, this: &JObject) -> Result<Arc<Self>> {
        // SAFETY: As in `initialize`. The object is reachable, so it cannot be finalized before the
        // clone is made.
        let handle = unsafe { env.get_rust_field::<_, _, Handle>(this, HANDLE_FIELD) }?.clone();
        Ok(handle.downcast().expect("a Java class should always have the same kind of driver"))
    }

    /// Runs the body of a native method that returns a `Protos.Status`.
    pub(crate) fn method<'a>(
        env: EnvUnowned<'a>,
        this: &JObject,
        body: impl FnOnce(&mut Env, Arc<Self>) -> Result<Status>,
    ) -> JObject<'a> {
        native_method(env, |env| {
            let driver = Self::of(env, this)?;
            let name = match body(env, driver)? {
                Status::NotStarted => jni_str!("DRIVER_NOT_STARTED"),
                Status::Running => jni_str!("DRIVER_RUNNING"),
                Status::Aborted => jni_str!("DRIVER_ABORTED"),
                Status::Stopped => jni_str!("DRIVER_STOPPED"),
            };

            let class = env.find_class(jni_str!("org/apache/mesos/Protos$Status"))?;
            let signature = jni_sig!("Lorg/apache/mesos/Protos$Status;");
            Ok(env.get_static_field(class, name, signature)?.l()?)
        })
    }

    /// Like [`Driver::method`], but skips `body` unless the driver is running.
    pub(crate) fn if_running<'a>(
        env: EnvUnowned<'a>,
        this: &JObject,
        body: impl FnOnce(&mut Env, &S) -> Result<()>,
    ) -> JObject<'a> {
        Self::method(env, this, |env, driver| match driver.status() {
            Status::Running => body(env, &driver.state).map(|()| Status::Running),
            status => Ok(status),
        })
    }

    /// Starts the thread that awaits `subscribe` and then makes the callbacks. A driver starts only
    /// once.
    pub(crate) fn start<C: Callbacks>(
        self: Arc<Self>,
        vm: JavaVM,
        listener: Listener,
        subscribe: impl Future<Output = Result<C>> + Send + 'static,
    ) -> Result<Status> {
        if !self.transition(Status::NotStarted, Status::Running) {
            return Ok(self.status());
        }
        let driver = self.clone();
        let thread = std::thread::Builder::new().name("mezzo-driver".to_owned());
        let spawned = thread.stack_size(STACK_BYTES).spawn(move || {
            _ = catch_unwind(AssertUnwindSafe(|| driver.run(&vm, listener, subscribe)));
            driver.abort();
        });
        spawned.inspect_err(|_| _ = self.abort())?;
        Ok(Status::Running)
    }

    /// Ends the callbacks and closes the connection. Returns `Aborted` if the driver was aborted
    /// before, as Mesos does.
    pub(crate) fn stop(&self) -> Status {
        self.transition(Status::Running, Status::Stopped);
        if self.transition(Status::Aborted, Status::Stopped) {
            Status::Aborted
        } else {
            self.status()
        }
    }

    /// Ends the callbacks. The connection stays open, so that `stop` can still tear the framework
    /// down.
    pub(crate) fn abort(&self) -> Status {
        self.transition(Status::Running, Status::Aborted);
        self.status()
    }

    /// Blocks while the driver is running.
    pub(crate) fn join(&self) -> Status {
        RUNTIME.block_on(self.wait_while(Status::Running));
        self.status()
    }

    pub(crate) fn status(&self) -> Status {
        *self.status.borrow()
    }

    fn transition(&self, from: Status, to: Status) -> bool {
        self.status.send_if_modified(|status| {
            let applies = *status == from;
            if applies {
                *status = to;
            }
            applies
        })
    }

    async fn wait_while(&self, current: Status) {
        _ = self.status.subscribe().wait_for(|status| *status != current).await;
    }

    /// Blocks on `work`. Returns `None` as soon as the driver no longer runs.
    fn while_running<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        RUNTIME.block_on(async {
            tokio::select! {
                biased;
                () = self.wait_while(Status::Running) => None,
                outcome = work => Some(outcome),
            }
        })
    }

    fn run<C: Callbacks>(
        &self,
        vm: &JavaVM,
        mut listener: Listener,
        subscribe: impl Future<Output = Result<C>>,
    ) {
        let mut callbacks = match self.while_running(subscribe) {
            Some(Ok(callbacks)) => callbacks,
            Some(Err(error)) => {
                self.fail(vm, &mut listener, &error);
                return;
            }
            None => return,
        };
        if let Err(error) = self.dispatch(vm, &mut listener, &mut callbacks) {
            self.fail(vm, &mut listener, &error);
        }

        // Release the Java driver, so that it can be finalized.
        drop(listener);
        if self.status() == Status::Aborted {
            RUNTIME.block_on(callbacks.aborted());
            RUNTIME.block_on(self.wait_while(Status::Aborted));
        }
    }

    fn dispatch(
        &self,
        vm: &JavaVM,
        listener: &mut Listener,
        callbacks: &mut impl Callbacks,
    ) -> Result<()> {
        while let Some(first) = self.while_running(callbacks.next()) {
            // The JVM does not exit while a thread is attached, so detach whenever no event is
            // waiting.
            vm.attach_current_thread_for_scope(|env| -> Result<()> {
                let mut next = Some(first);
                while let Some(callback) = next {
                    listener.call(env, &callback?)?;
                    next = self.while_running(async { callbacks.next().now_or_never() }).flatten();
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Aborts the driver, and calls `error` unless the failure came from Java itself.
    fn fail(&self, vm: &JavaVM, listener: &mut Listener, error: &Error) {
        warn(format_args!("aborting the driver: {error}"));
        self.abort();
        if !matches!(error, Error::Jni(_)) {
            let callback = Callback::new("error").string(error.to_string());
            _ = vm.attach_current_thread_for_scope(|env| listener.call(env, &callback));
        }
    }
}
