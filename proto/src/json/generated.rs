//! Traits that the build script implements for every message and enum of the v1 API.

use super::JsonError;
use super::read::{self, Context};
use super::tree::Json;
use super::write::Fields;

/// A message of the v1 API.
pub trait JsonMessage: Default + Sized {
    /// Names of the required fields.
    #[doc(hidden)]
    const REQUIRED: &'static [&'static str];

    /// Heap bytes that the message takes if this type is a `Box`, otherwise 0. The parser counts
    /// them towards its memory limit.
    #[doc(hidden)]
    const BOXED_BYTES: usize = 0;

    #[doc(hidden)]
    fn write_fields(&self, out: &mut Fields<'_>);

    /// Reads the field called `name`. Ignores unknown names.
    #[doc(hidden)]
    fn read_field(
        &mut self,
        name: &str,
        value: &Json<'_>,
        context: &mut Context,
    ) -> Result<(), JsonError>;
}

/// An enum of the v1 API.
pub trait JsonEnum {
    #[doc(hidden)]
    const NAMES: &'static [&'static str];

    #[doc(hidden)]
    fn number(name: &str) -> Option<i32>;

    #[doc(hidden)]
    fn name(number: i32) -> Option<&'static str>;
}

impl<M: JsonMessage> JsonMessage for Box<M> {
    const REQUIRED: &'static [&'static str] = M::REQUIRED;
    const BOXED_BYTES: usize = size_of::<M>();

    fn write_fields(&self, out: &mut Fields<'_>) {
        (**self).write_fields(out);
    }

    fn read_field(
        &mut self,
        name: &str,
        value: &Json<'_>,
        context: &mut Context,
    ) -> Result<(), JsonError> {
        (**self).read_field(name, value, context)
    }
}

include!(concat!(env!("OUT_DIR"), "/json.rs"));
