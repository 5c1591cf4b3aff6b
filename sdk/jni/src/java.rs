//! Reads the arguments of native methods.

use jni::errors::ThrowRuntimeExAndDefault;
use jni::objects::{JByteArray, JObject, JObjectArray, JString};
use jni::strings::JNIStr;
use jni::{Env, EnvUnowned, jni_sig, jni_str};
use prost::Message;

use crate::error::{Error, Result};

/// Number of local references that the conversion of one value needs.
pub(crate) const FRAME_CAPACITY: usize = 16;

/// Runs the body of a native method. An error or a panic throws a `RuntimeException`.
pub(crate) fn native_method<'a, T: Default>(
    mut env: EnvUnowned<'a>,
    body: impl FnOnce(&mut Env<'a>) -> Result<T>,
) -> T {
    let outcome = env.with_env(|env| {
        let result = body(env);
        // The policy below would begin the message with "Rust error".
        if let Err(error) = &result
            && !env.exception_check()
        {
            _ = env.throw(error.to_string());
        }
        result
    });
    outcome.resolve::<ThrowRuntimeExAndDefault>()
}

/// Reads a `byte[]`.
pub(crate) fn bytes(env: &mut Env, array: JObject) -> Result<Vec<u8>> {
    Ok(env.convert_byte_array(env.cast_local::<JByteArray>(not_null(array)?)?)?)
}

/// Reads a `String`.
pub(crate) fn string(env: &mut Env, string: JObject) -> Result<String> {
    Ok(env.cast_local::<JString>(not_null(string)?)?.try_to_string(env)?)
}

/// Reads a message of `org.apache.mesos.Protos` as the v1 message that has the same field numbers.
pub(crate) fn message<M: Message + Default>(env: &mut Env, message: JObject) -> Result<M> {
    let array = env.call_method(not_null(message)?, jni_str!("toByteArray"), jni_sig!("()[B"), &[]);
    Ok(M::decode(bytes(env, array?.l()?)?.as_slice())?)
}

/// Reads a message that may be null.
pub(crate) fn optional<M: Message + Default>(env: &mut Env, object: JObject) -> Result<Option<M>> {
    if object.is_null() {
        return Ok(None);
    }
    message(env, object).map(Some)
}

/// Reads each element of a `Collection` with `read`.
pub(crate) fn collection<T>(
    env: &mut Env,
    collection: JObject,
    read: fn(&mut Env, JObject) -> Result<T>,
) -> Result<Vec<T>> {
    let signature = jni_sig!("()[Ljava/lang/Object;");
    let array = env.call_method(not_null(collection)?, jni_str!("toArray"), signature, &[])?.l()?;
    let array = env.cast_local::<JObjectArray>(array)?;
    let read_element = |index| {
        env.with_local_frame(FRAME_CAPACITY, |env| {
            let element = array.get_element(env, index)?;
            read(env, element)
        })
    };
    (0..array.len(env)?).map(read_element).collect()
}

/// Returns whether the `long` field of `object` holds a Rust value. The field is 0 if the
/// constructor has failed.
pub(crate) fn has_handle(env: &mut Env, object: &JObject, field: &JNIStr) -> Result<bool> {
    Ok(env.get_field(object, field, jni_sig!("J"))?.j()? != 0)
}

pub(crate) fn not_null(object: JObject) -> Result<JObject> {
    if object.is_null() { Err(Error::NullArgument) } else { Ok(object) }
}
