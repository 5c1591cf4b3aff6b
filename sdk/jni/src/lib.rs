//! The native methods of Mesos' Java classes `MesosSchedulerDriver`, `MesosExecutorDriver` and
//! `Log`, on the Rust SDK.
//!
//! ```text
//!   any Java thread ── native method ──▶ Calls  ──▶ one Tokio thread ◀──▶ master or agent
//!   Java callback ◀── driver's thread ◀── Events ◀──┘
//! ```
//!
//! Each running driver has a thread that makes its callbacks one at a time. A slow callback
//! therefore does not delay the connection, and a callback may call its driver. Messages cross as
//! protobuf bytes, so the library does not depend on the jar's version or on the shading of its
//! protobuf classes.
//!
//! An error or a panic in a native method becomes a Java exception. On the driver's thread it
//! aborts the driver.

mod callback;
mod driver;
mod error;
mod executor;
mod identity;
mod java;
mod log;
mod scheduler;

use std::ffi::c_void;

use jni::objects::{JClass, JObject};
use jni::sys::{JNI_ERR, JNI_VERSION_1_8, jint};
use jni::{EnvUnowned, JValue, JavaVM, jni_mangle, jni_sig, jni_str};

/// The version of Mesos whose drivers this library implements.
const MESOS_VERSION: [i64; 3] = [1, 11, 0];

/// Sets `MesosNativeLibrary.loaded`, without which `MesosNativeLibrary.version()` throws.
///
/// # Safety
/// `vm` must point to the running JVM.
#[unsafe(no_mangle)]
pub unsafe extern "system" fn JNI_OnLoad(vm: *mut jni::sys::JavaVM, _: *mut c_void) -> jint {
    let outcome = std::panic::catch_unwind(|| {
        // SAFETY: The caller guarantees that the pointer is valid.
        let vm = unsafe { JavaVM::from_raw(vm) };
        vm.attach_current_thread(|env| {
            let class = env.find_class(jni_str!("org/apache/mesos/MesosNativeLibrary"))?;
            env.set_static_field(class, jni_str!("loaded"), jni_sig!("Z"), JValue::Bool(true))
        })
    });
    if matches!(outcome, Ok(Ok(()))) { JNI_VERSION_1_8 } else { JNI_ERR }
}

/// Returns the `MesosNativeLibrary.Version` of this library.
#[jni_mangle("org.apache.mesos.MesosNativeLibrary", "_version")]
pub fn version<'a>(env: EnvUnowned<'a>, _: JClass<'a>) -> JObject<'a> {
    java::native_method(env, |env| {
        let class = env.find_class(jni_str!("org/apache/mesos/MesosNativeLibrary$Version"))?;
        Ok(env.new_object(class, jni_sig!("(JJJ)V"), &MESOS_VERSION.map(JValue::Long))?)
    })
}
