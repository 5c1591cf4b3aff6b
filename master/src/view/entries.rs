//! Offers, executors and operations in the view. Executors and operations are few, so they are
//! stored decoded.

use std::sync::Arc;

use mezzo_master_core::NewOffer;
use mezzo_proto::json::{self, JsonMessage};
use mezzo_proto::v1;
use mezzo_proto::v1::master::response::get_executors;
use prost::Message;

use super::pages::{Entry, Form};
use mezzo_legacy_json as legacy;

/// An outstanding offer, stored as encoded protobuf.
#[derive(Debug)]
pub(super) struct OfferEntry {
    pub(super) offer: NewOffer,
    /// Time of the offer, in seconds since 1970.
    pub(super) since: f64,
}

impl OfferEntry {
    fn decode(&self) -> v1::Offer {
        // The core encoded the offer, so decoding cannot fail.
        v1::Offer::decode(self.offer.encoded.clone()).unwrap_or_default()
    }
}

fn encode_protobuf<'a>(message: &impl Message, scratch: &'a mut Vec<u8>) -> &'a [u8] {
    // Encoding into a `Vec` cannot fail.
    message.encode(scratch).ok();
    scratch
}

fn put_json(message: &impl JsonMessage, form: Form, out: &mut Vec<u8>) {
    if form == Form::Json {
        out.extend_from_slice(&json::to_vec(message));
    }
}

impl Entry for Arc<OfferEntry> {
    fn protobuf<'a>(&'a self, _: &'a mut Vec<u8>) -> &'a [u8] {
        &self.offer.encoded
    }

    fn json(&self, form: Form, out: &mut Vec<u8>) {
        match form {
            Form::Legacy => legacy::offer(out, &self.decode()),
            Form::Json => put_json(&self.decode(), form, out),
            _ => {}
        }
    }
}

impl Entry for Arc<v1::InverseOffer> {
    fn protobuf<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        encode_protobuf(&**self, scratch)
    }

    fn json(&self, form: Form, out: &mut Vec<u8>) {
        put_json(&**self, form, out);
    }
}

impl Entry for Arc<get_executors::Executor> {
    fn protobuf<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        encode_protobuf(&**self, scratch)
    }

    fn json(&self, form: Form, out: &mut Vec<u8>) {
        match form {
            Form::Legacy => legacy::executor(out, &self.executor_info, &self.agent_id),
            _ => put_json(&**self, form, out),
        }
    }
}

impl Entry for Arc<v1::Operation> {
    fn protobuf<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        encode_protobuf(&**self, scratch)
    }

    fn json(&self, form: Form, out: &mut Vec<u8>) {
        put_json(&**self, form, out);
    }
}
