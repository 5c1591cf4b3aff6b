//! The native methods of `Log.Writer`.

use std::sync::Arc;
use std::time::Duration;

use jni::objects::JObject;
use jni::strings::JNIStr;
use jni::sys::{jint, jlong};
use jni::{Env, EnvUnowned, jni_mangle, jni_str};
use tokio::sync::Mutex;

use super::values::{duration, new_position, position, throw, wait};
use super::writer::Writer;
use super::{LogError, store_of};
use crate::error::{Result, warn};
use crate::java::{bytes, has_handle, native_method, not_null};

const FAILED: &JNIStr = jni_str!("org/apache/mesos/Log$WriterFailedException");

/// The private field of `Log.Writer` that holds the [`Handle`].
const HANDLE_FIELD: &JNIStr = jni_str!("__writer");
/// `None` once the writer has failed.
type Handle = Arc<Mutex<Option<Writer>>>;

/// Takes over the log. The constructor declares no exception, so as in libmesos only the writes
/// report a failure.
#[jni_mangle("org.apache.mesos.Log$Writer")]
pub fn initialize(
    env: EnvUnowned,
    this: JObject,
    log: JObject,
    timeout: jlong,
    unit: JObject,
    retries: jint,
) {
    native_method(env, |env| {
        let attempts = u32::try_from(retries).unwrap_or(0) + 1;
        let limit = duration(env, timeout, unit)?.saturating_mul(attempts);
        let writer = wait(limit, Writer::take_over(store_of(env, &not_null(log)?)?));
        if let Err(error) = &writer {
            warn(format!("could not become the writer of the log: {error}"));
        }
        let handle: Handle = Arc::new(Mutex::new(writer.ok()));
        // SAFETY: Only this module uses the field, and always with the type `Handle`.
        Ok(unsafe { env.set_rust_field(&this, HANDLE_FIELD, handle) }?)
    });
}

#[jni_mangle("org.apache.mesos.Log$Writer")]
pub fn finalize(env: EnvUnowned, this: JObject) {
    native_method(env, |env| {
        if has_handle(env, &this, HANDLE_FIELD)? {
            // SAFETY: As in `initialize`.
            let _: Handle = unsafe { env.take_rust_field(&this, HANDLE_FIELD) }?;
        }
        Ok(())
    });
}

#[jni_mangle("org.apache.mesos.Log$Writer")]
pub fn append<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    data: JObject,
    timeout: jlong,
    unit: JObject,
) -> JObject<'a> {
    native_method(env, |env| {
        let data = bytes(env, data)?;
        let limit = duration(env, timeout, unit)?;
        write(env, &this, limit, async |writer| writer.append(data).await)
    })
}

#[jni_mangle("org.apache.mesos.Log$Writer")]
pub fn truncate<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    to: JObject,
    timeout: jlong,
    unit: JObject,
) -> JObject<'a> {
    native_method(env, |env| {
        let to = position(env, to)?;
        let limit = duration(env, timeout, unit)?;
        write(env, &this, limit, async |writer| writer.truncate(to).await)
    })
}

/// Runs `call`, and returns its position. The writer is kept only if the call succeeds in time.
fn write<'a>(
    env: &mut Env<'a>,
    this: &JObject,
    limit: Duration,
    call: impl AsyncFnOnce(&mut Writer) -> std::result::Result<u64, LogError>,
) -> Result<JObject<'a>> {
    // SAFETY: As in `initialize`. The object is reachable, so it cannot be finalized before the
    // clone is made.
    let handle = unsafe { env.get_rust_field::<_, _, Handle>(this, HANDLE_FIELD) }?.clone();

    let written = wait(limit, async {
        let mut slot = handle.lock().await;
        let mut writer = slot.take().ok_or(LogError::WriterFailed)?;
        let position = call(&mut writer).await?;
        *slot = Some(writer);
        Ok(position)
    });
    let position = written.map_err(|error| throw(env, FAILED, &error))?;
    new_position(env, position)
}
