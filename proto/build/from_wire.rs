//! Generates `FromWire` for the request and response of every gRPC method.

use std::collections::BTreeSet;
use std::fmt::Write;

use prost_types::FileDescriptorSet;

use crate::schema::Schema;

pub fn generate(schema: &Schema, set: &FileDescriptorSet) -> String {
    let services = set.file.iter().flat_map(|file| &file.service);
    let methods: Vec<_> = services.flat_map(|service| &service.method).collect();
    let requests: BTreeSet<&str> = methods.iter().map(|method| method.input_type()).collect();
    let responses = methods.iter().map(|method| method.output_type());
    let responses: BTreeSet<&str> = responses.filter(|name| !requests.contains(name)).collect();

    let mut out = String::new();
    for (names, decode) in
        [(requests, "decode_checked(bytes)"), (responses, "Ok(Self::decode(bytes)?)")]
    {
        for name in names {
            let rust_path = &schema.messages[name.trim_start_matches('.')].rust_path;
            let _ = writeln!(
                out,
                "impl FromWire for {rust_path} {{
                    fn from_wire(bytes: &[u8]) -> Result<Self, DecodeError> {{ {decode} }}
                }}"
            );
        }
    }
    out
}
