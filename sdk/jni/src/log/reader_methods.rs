//! The native methods of `Log.Reader`. A reader has no state, because each read goes to the leading
//! master.

use jni::objects::JObject;
use jni::strings::JNIStr;
use jni::sys::jlong;
use jni::{Env, EnvUnowned, JValue, jni_mangle, jni_sig, jni_str};

use super::store::Store;
use super::store_of;
use super::values::{duration, new_position, position, throw, wait};
use crate::driver::RUNTIME;
use crate::error::Result;
use crate::java::{FRAME_CAPACITY, native_method, not_null};

const FAILED: &JNIStr = jni_str!("org/apache/mesos/Log$OperationFailedException");

#[jni_mangle("org.apache.mesos.Log$Reader")]
pub fn initialize(env: EnvUnowned, _this: JObject, log: JObject) {
    native_method(env, |_| not_null(log).map(drop));
}

#[jni_mangle("org.apache.mesos.Log$Reader")]
pub fn finalize(_env: EnvUnowned, _this: JObject) {}

#[jni_mangle("org.apache.mesos.Log$Reader")]
pub fn beginning<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    native_method(env, |env| {
        let bounds = RUNTIME.block_on(store(env, &this)?.bounds())?;
        new_position(env, bounds.beginning)
    })
}

#[jni_mangle("org.apache.mesos.Log$Reader")]
pub fn ending<'a>(env: EnvUnowned<'a>, this: JObject) -> JObject<'a> {
    native_method(env, |env| {
        let bounds = RUNTIME.block_on(store(env, &this)?.bounds())?;
        new_position(env, bounds.ending)
    })
}

#[jni_mangle("org.apache.mesos.Log$Reader")]
pub fn catchup<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    timeout: jlong,
    unit: JObject,
) -> JObject<'a> {
    native_method(env, |env| {
        let bounds = wait(duration(env, timeout, unit)?, store(env, &this)?.bounds());
        let bounds = bounds.map_err(|error| throw(env, FAILED, &error))?;
        new_position(env, bounds.ending)
    })
}

#[jni_mangle("org.apache.mesos.Log$Reader")]
pub fn read<'a>(
    env: EnvUnowned<'a>,
    this: JObject,
    from: JObject,
    to: JObject,
    timeout: jlong,
    unit: JObject,
) -> JObject<'a> {
    native_method(env, |env| {
        let store = store(env, &this)?;
        let reading = store.read(position(env, from)?, position(env, to)?);
        let entries = wait(duration(env, timeout, unit)?, reading);
        let entries = entries.map_err(|error| throw(env, FAILED, &error))?;
        let list = env.new_object(jni_str!("java/util/ArrayList"), jni_sig!("()V"), &[])?;
        for (position, data) in entries {
            env.with_local_frame(FRAME_CAPACITY, |env| add_entry(env, &list, position, &data))?;
        }
        Ok(list)
    })
}

fn add_entry(env: &mut Env, list: &JObject, position: u64, data: &[u8]) -> Result<()> {
    let class = env.find_class(jni_str!("org/apache/mesos/Log$Entry"))?;
    let position = new_position(env, position)?;
    let data = env.byte_array_from_slice(data)?;
    let signature = jni_sig!("(Lorg/apache/mesos/Log$Position;[B)V");
    let entry =
        env.new_object(class, signature, &[JValue::Object(&position), JValue::Object(&data)])?;

    env.call_method(
        list,
        jni_str!("add"),
        jni_sig!("(Ljava/lang/Object;)Z"),
        &[JValue::Object(&entry)],
    )?;
    Ok(())
}

fn store(env: &mut Env, reader: &JObject) -> Result<Store> {
    let log = env.get_field(reader, jni_str!("log"), jni_sig!("Lorg/apache/mesos/Log;"))?.l()?;
    store_of(env, &log)
}
