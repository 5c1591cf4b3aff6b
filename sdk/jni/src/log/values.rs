//! Converts positions, timeouts and errors between Java and Rust.

use std::time::Duration;

use jni::objects::JObject;
use jni::strings::{JNIStr, JNIString};
use jni::sys::jlong;
use jni::{Env, JValue, jni_sig, jni_str};

use super::LogError;
use crate::driver::RUNTIME;
use crate::error::{Error, Result};
use crate::java::not_null;

/// Reads a `Log.Position`.
pub(super) fn position(env: &mut Env, position: JObject) -> Result<u64> {
    Ok(env.get_field(not_null(position)?, jni_str!("value"), jni_sig!("J"))?.j()?.cast_unsigned())
}

/// Creates a `Log.Position`.
pub(super) fn new_position<'a>(env: &mut Env<'a>, position: u64) -> Result<JObject<'a>> {
    let class = env.find_class(jni_str!("org/apache/mesos/Log$Position"))?;
    Ok(env.new_object(class, jni_sig!("(J)V"), &[JValue::Long(position.cast_signed())])?)
}

/// Reads an amount of a `TimeUnit`. A negative amount means no limit, as in libmesos.
pub(super) fn duration(env: &mut Env, amount: jlong, unit: JObject) -> Result<Duration> {
    let arguments = [JValue::Long(amount)];
    let nanos =
        env.call_method(not_null(unit)?, jni_str!("toNanos"), jni_sig!("(J)J"), &arguments)?;
    Ok(u64::try_from(nanos.j()?).map_or(Duration::MAX, Duration::from_nanos))
}

/// Blocks the Java thread until `call` ends, but for at most `limit`.
pub(super) fn wait<T>(
    limit: Duration,
    call: impl Future<Output = std::result::Result<T, LogError>>,
) -> std::result::Result<T, LogError> {
    let outcome = RUNTIME.block_on(async { tokio::time::timeout(limit, call).await });
    outcome.unwrap_or(Err(LogError::Timeout(limit)))
}

/// Throws a `TimeoutException` for a timeout, and an exception of `class` for any other error.
pub(super) fn throw(env: &mut Env, class: &JNIStr, error: &LogError) -> Error {
    let class = match error {
        LogError::Timeout(_) => jni_str!("java/util/concurrent/TimeoutException"),
        _ => class,
    };
    let message = JNIString::new(error.to_string());
    let thrown = env.find_class(class).and_then(|class| env.throw_new(class, message));
    thrown.err().unwrap_or(jni::errors::Error::JavaException).into()
}
