//! A piece of a response's body in hyper's buffers.

use std::rc::Rc;

use bytes::{Buf, Bytes};

use crate::transfer::Transfer;

/// Can keep its request in progress until it is sent. hyper ends an HTTP/2 stream's task once the
/// last piece is buffered, so a client with a tiny window could otherwise fill the router's memory
/// without using its share.
pub(crate) struct Chunk {
    bytes: Bytes,
    transfer: Option<Rc<Transfer>>,
}

impl Chunk {
    pub(crate) fn new(bytes: Bytes, transfer: Option<Rc<Transfer>>) -> Self {
        if let Some(transfer) = &transfer {
            transfer.unsent_chunks.update(|count| count + 1);
        }
        Chunk { bytes, transfer }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if let Some(transfer) = &self.transfer {
            transfer.unsent_chunks.update(|count| count - 1);
        }
    }
}
