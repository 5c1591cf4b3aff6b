//! Calls the methods of a Java `Scheduler` or `Executor`.

use std::collections::HashMap;

use jni::objects::{JClass, JObject};
use jni::refs::Global;
use jni::signature::{RuntimeFieldSignature, RuntimeMethodSignature};
use jni::strings::JNIString;
use jni::{Env, JValue, JValueOwned, jni_sig, jni_str};

use crate::error::Result;
use crate::java::FRAME_CAPACITY;

/// A method call. The driver, which is the first argument of every callback, is implied.
pub(crate) struct Callback {
    method: &'static str,
    arguments: Vec<Argument>,
}

/// Messages are encoded, and have the name of their class in `org.apache.mesos.Protos`.
enum Argument {
    Message(&'static str, Vec<u8>),
    List(&'static str, Vec<Vec<u8>>),
    Bytes(Vec<u8>),
    String(String),
    Int(i32),
}

impl Callback {
    pub(crate) fn new(method: &'static str) -> Self {
        Self { method, arguments: Vec::new() }
    }

    pub(crate) fn message(self, class: &'static str, message: &impl prost::Message) -> Self {
        self.with(Argument::Message(class, message.encode_to_vec()))
    }

    pub(crate) fn list<M: prost::Message>(self, class: &'static str, messages: &[M]) -> Self {
        self.with(Argument::List(class, messages.iter().map(M::encode_to_vec).collect()))
    }

    pub(crate) fn bytes(self, bytes: Vec<u8>) -> Self {
        self.with(Argument::Bytes(bytes))
    }

    pub(crate) fn string(self, string: String) -> Self {
        self.with(Argument::String(string))
    }

    pub(crate) fn int(self, int: i32) -> Self {
        self.with(Argument::Int(int))
    }

    fn with(mut self, argument: Argument) -> Self {
        self.arguments.push(argument);
        self
    }
}

impl Argument {
    fn descriptor(&self) -> String {
        match self {
            Self::Message(class, _) => format!("Lorg/apache/mesos/Protos${class};"),
            Self::List(..) => "Ljava/util/List;".to_owned(),
            Self::Bytes(_) => "[B".to_owned(),
            Self::String(_) => "Ljava/lang/String;".to_owned(),
            Self::Int(_) => "I".to_owned(),
        }
    }
}

/// The Java object that receives a driver's callbacks.
pub(crate) struct Listener {
    interface: &'static str,
    object: Global<JObject<'static>>,
    driver: Global<JObject<'static>>,
    /// The loader of the Mesos jar. By itself, a native thread finds only the classes on the
    /// system's class path.
    loader: Global<JObject<'static>>,
    /// The message classes that were used so far, each with the signature of its `parseFrom`.
    classes: HashMap<&'static str, (Global<JClass<'static>>, RuntimeMethodSignature)>,
}

impl Listener {
    /// Reads the listener from a field of `driver`. `interface` is `Scheduler` or `Executor`.
    pub(crate) fn of(env: &mut Env, driver: &JObject, interface: &'static str) -> Result<Self> {
        let signature = RuntimeFieldSignature::from_str(format!("Lorg/apache/mesos/{interface};"))?;
        let field = JNIString::from(interface.to_lowercase());
        let object = env.get_field(driver, field, signature.field_signature())?.l()?;
        let class = env.find_class(jni_str!("org/apache/mesos/MesosNativeLibrary"))?;
        let loader = JObject::from(class.get_class_loader(env)?);

        Ok(Self {
            interface,
            object: env.new_global_ref(object)?,
            driver: env.new_global_ref(driver)?,
            loader: env.new_global_ref(loader)?,
            classes: HashMap::new(),
        })
    }

    /// Makes the callback. If it throws an exception, prints the stack trace and fails.
    pub(crate) fn call(&mut self, env: &mut Env, callback: &Callback) -> Result<()> {
        let descriptors = String::from_iter(callback.arguments.iter().map(Argument::descriptor));
        let signature = format!("(Lorg/apache/mesos/{}Driver;{descriptors})V", self.interface);
        let signature = RuntimeMethodSignature::from_str(signature)?;

        env.with_local_frame(FRAME_CAPACITY, |env| {
            let values = callback.arguments.iter().map(|argument| self.convert(env, argument));
            let values = values.collect::<Result<Vec<_>>>()?;
            let mut arguments = vec![JValue::Object(&self.driver)];
            arguments.extend(values.iter().map(JValueOwned::borrow));
            let method = JNIString::from(callback.method);
            env.call_method(&self.object, method, signature.method_signature(), &arguments)?;
            Ok(())
        })
        .inspect_err(|_| env.exception_describe())
    }

    fn convert<'a>(&mut self, env: &mut Env<'a>, argument: &Argument) -> Result<JValueOwned<'a>> {
        Ok(JValueOwned::Object(match argument {
            Argument::Int(int) => return Ok(JValueOwned::Int(*int)),
            Argument::Message(class, bytes) => self.parse(env, class, bytes)?,
            Argument::Bytes(bytes) => env.byte_array_from_slice(bytes)?.into(),
            Argument::String(string) => env.new_string(string)?.into(),
            Argument::List(class, messages) => {
                let list = env.new_object(jni_str!("java/util/ArrayList"), jni_sig!("()V"), &[])?;
                for bytes in messages {
                    env.with_local_frame(FRAME_CAPACITY, |env| -> Result<bool> {
                        let message = self.parse(env, class, bytes)?;
                        let add = jni_str!("add");
                        let signature = jni_sig!("(Ljava/lang/Object;)Z");
                        Ok(env.call_method(&list, add, signature, &[(&message).into()])?.z()?)
                    })?;
                }
                list
            }
        }))
    }

    fn parse<'a>(
        &mut self,
        env: &mut Env<'a>,
        name: &'static str,
        bytes: &[u8],
    ) -> Result<JObject<'a>> {
        if !self.classes.contains_key(name) {
            let signature = format!("([B)Lorg/apache/mesos/Protos${name};");
            let entry = (self.load_class(env, name)?, RuntimeMethodSignature::from_str(signature)?);
            self.classes.insert(name, entry);
        }
        let (class, signature) = &self.classes[name];
        let parse = jni_str!("parseFrom");
        let signature = signature.method_signature();
        let bytes = env.byte_array_from_slice(bytes)?;
        Ok(env.call_static_method(class, parse, signature, &[JValue::Object(&bytes)])?.l()?)
    }

    fn load_class(&self, env: &mut Env, name: &str) -> Result<Global<JClass<'static>>> {
        let name = env.new_string(format!("org.apache.mesos.Protos${name}"))?;
        let load = jni_str!("loadClass");
        let signature = jni_sig!("(Ljava/lang/String;)Ljava/lang/Class;");
        let class =
            env.call_method(&self.loader, load, signature, &[JValue::Object(&name)])?.l()?;
        Ok(env.new_global_ref(env.cast_local::<JClass>(class)?)?)
    }
}
