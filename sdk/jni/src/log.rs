//! The native methods of `org.apache.mesos.Log`, on the masters' key-value store.
//!
//! | module | purpose |
//! |---|---|
//! | `store` | the keys of a log, and reads |
//! | `writer` | appends and truncations, fenced against later writers |
//! | `directory` | the local directory, which only names the log |
//! | `reader_methods`, `writer_methods` | the native methods of `Log.Reader` and `Log.Writer` |
//! | `values` | positions, timeouts and exceptions in Java |
//! | `error` | the errors |
//!
//! The keys are in the namespace `mesos-log`. Calls continue across a failover of the masters, and
//! append each entry once. Without a znode and without `MEZZO_LOG_NAME`, the set of replicas must
//! be empty, and each path gets a log of its own.
//!
//! The constructor throws a `RuntimeException` if the path has a log of libmesos, if the masters
//! have lost the recorded log, or if no leader answers within 20 s.

mod directory;
mod error;
mod reader_methods;
mod store;
mod values;
mod writer;
mod writer_methods;

use std::path::Path;
use std::time::Duration;

use jni::objects::JObject;
use jni::strings::JNIStr;
use jni::sys::{jint, jlong};
use jni::{Env, EnvUnowned, jni_mangle, jni_str};
use mezzo_sdk::{Master, Transport};
use tokio::time::timeout;
use uuid::Uuid;

pub(crate) use self::error::LogError;
use self::store::Store;
use crate::driver::RUNTIME;
use crate::error::Result;
use crate::identity;
use crate::java::{collection, has_handle, native_method, string};

/// The private field of `Log` that holds the [`Store`].
const STORE_FIELD: &JNIStr = jni_str!("__log");

/// Time for a constructor to reach the leading master. It covers an election.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens a log whose replicas are listed. Each copy may list other replicas, so the list cannot
/// name the log.
#[jni_mangle("org.apache.mesos.Log", "initialize", "(ILjava/lang/String;Ljava/util/Set;)V")]
pub fn open_with_replicas(
    env: EnvUnowned,
    this: JObject,
    _quorum: jint,
    path: JObject,
    replicas: JObject,
) {
    native_method(env, |env| {
        let name = std::env::var("MEZZO_LOG_NAME").ok().filter(|name| !name.is_empty());
        if name.is_none() && !collection(env, replicas, string)?.is_empty() {
            return Err(LogError::NoName.into());
        }
        open(env, &this, path, name)
    });
}

/// Opens the log that `znode` names, without contacting ZooKeeper.
#[jni_mangle(
    "org.apache.mesos.Log",
    "initialize",
    "(ILjava/lang/String;Ljava/lang/String;JLjava/util/concurrent/TimeUnit;Ljava/lang/String;)V"
)]
pub fn open_with_znode(
    env: EnvUnowned,
    this: JObject,
    _quorum: jint,
    path: JObject,
    _servers: JObject,
    _timeout: jlong,
    _unit: JObject,
    znode: JObject,
) {
    open_znode(env, &this, path, znode);
}

#[jni_mangle(
    "org.apache.mesos.Log",
    "initialize",
    "(ILjava/lang/String;Ljava/lang/String;JLjava/util/concurrent/TimeUnit;Ljava/lang/String;Ljava/lang/String;[B)V"
)]
pub fn open_with_credentials(
    env: EnvUnowned,
    this: JObject,
    _quorum: jint,
    path: JObject,
    _servers: JObject,
    _timeout: jlong,
    _unit: JObject,
    znode: JObject,
    _scheme: JObject,
    _credentials: JObject,
) {
    open_znode(env, &this, path, znode);
}

#[jni_mangle("org.apache.mesos.Log")]
pub fn finalize(env: EnvUnowned, this: JObject) {
    native_method(env, |env| {
        if has_handle(env, &this, STORE_FIELD)? {
            // SAFETY: As in `open`.
            let _: Store = unsafe { env.take_rust_field(&this, STORE_FIELD) }?;
        }
        Ok(())
    });
}

fn open_znode(env: EnvUnowned, this: &JObject, path: JObject, znode: JObject) {
    native_method(env, |env| {
        let name = format!("/{}", string(env, znode)?.trim_matches('/'));
        open(env, this, path, Some(name))
    });
}

fn open(env: &mut Env, this: &JObject, path: JObject, name: Option<String>) -> Result<()> {
    let path = string(env, path)?;
    let connecting = async { timeout(OPEN_TIMEOUT, connect(Path::new(&path), name)).await };
    let store = RUNTIME.block_on(connecting).map_err(|_| LogError::NoAnswer(OPEN_TIMEOUT))??;
    // SAFETY: Only this module uses the field, and always with the type `Store`.
    Ok(unsafe { env.set_rust_field(this, STORE_FIELD, store) }?)
}

/// Opens the log `name`. Without a name, the log belongs to the directory alone.
async fn connect(path: &Path, name: Option<String>) -> Result<Store> {
    let recorded = directory::read_name(path)?;
    let name = name.or(recorded.clone()).unwrap_or_else(|| Uuid::new_v4().to_string());
    let masters = std::env::var("MEZZO_MASTER").map_err(|_| LogError::NoMasters)?;
    let master =
        Master::connect_as(identity::from_environment()?, Transport::Grpc, &masters).await?;
    let store = Store::new(&master, &name);

    match recorded {
        Some(recorded) if recorded != name => {
            return Err(LogError::OtherLog { path: path.to_owned(), recorded, name }.into());
        }
        // A new, empty log would make the framework forget its tasks, so the log must still exist.
        Some(_) => {
            store.bounds().await?;
        }
        None => {
            store.create().await?;
            directory::write_name(path, &name)?;
        }
    }
    Ok(store)
}

fn store_of(env: &mut Env, log: &JObject) -> Result<Store> {
    // SAFETY: As in `open`. The object is reachable, so it cannot be finalized before the clone is
    // made.
    Ok(unsafe { env.get_rust_field::<_, _, Store>(log, STORE_FIELD) }?.clone())
}
