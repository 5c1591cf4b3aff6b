//! A libprocess peer that writes its requests as the native drivers do. It shares no code with the
//! daemons' side.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};

use anyhow::{Context, Result};
use mezzo_tests_harness::scaled_timeout;
use prost::Message;
use prost::encoding::{self, DecodeContext};

pub(super) struct Peer {
    pub(super) upid: String,
    receiver: String,
    connection: TcpStream,
    /// The connections that the daemon has opened.
    links: Receiver<TcpStream>,
    messages: Receiver<(String, Body)>,
    /// Received messages that the test has not asked for yet.
    skipped: Vec<(String, Body)>,
}

impl Peer {
    /// Listens, and connects to the process `receiver` at `address`.
    pub(super) fn connect(receiver: &str, address: &str) -> Result<Peer> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let upid = format!("driver(1)@{}", listener.local_addr()?);

        let (opened, links) = channel();
        let (received, messages) = channel();
        let daemon = format!("{receiver}@{address}");
        std::thread::spawn(move || -> Result<()> {
            loop {
                let (link, _) = listener.accept()?;
                opened.send(link.try_clone()?)?;
                read_messages(&link, &daemon, &received);
                link.shutdown(Shutdown::Both).ok();
            }
        });

        let connection = TcpStream::connect(address)?;
        Ok(Peer {
            upid,
            receiver: receiver.to_owned(),
            connection,
            links,
            messages,
            skipped: Vec::new(),
        })
    }

    pub(super) fn reconnect(&mut self, address: &str) -> Result<()> {
        self.connection = TcpStream::connect(address)?;
        Ok(())
    }

    /// Sends the message `mesos.NAME` with these encoded fields. Never reads the response.
    pub(super) fn send(&mut self, name: &str, fields: &[Vec<u8>]) -> Result<()> {
        let Peer { upid, receiver, .. } = &self;
        let body = fields.concat();
        let head = format!(
            "POST /{receiver}/mesos.{name} HTTP/1.1\r\nLibprocess-From: {upid}\r\nHost: \r\n\
             Transfer-Encoding: chunked\r\n\r\n{:x}\r\n",
            body.len()
        );
        self.connection.set_nodelay(true)?;
        Ok(self.connection.write_all(&[head.as_bytes(), &body, b"\r\n0\r\n\r\n"].concat())?)
    }

    /// Returns the next `mesos.internal.NAMEMessage`.
    pub(super) fn receive(&mut self, name: &str) -> Result<Body> {
        let line = format!("POST /driver(1)/mesos.internal.{name}Message HTTP/1.1");
        loop {
            if let Some(index) = self.skipped.iter().position(|(found, _)| *found == line) {
                return Ok(self.skipped.remove(index).1);
            }
            let message = self.messages.recv_timeout(scaled_timeout(60));
            self.skipped.push(message.with_context(|| format!("no {name} in {:?}", self.skipped))?);
        }
    }

    pub(super) fn close_links(&self) {
        for link in self.links.try_iter() {
            link.shutdown(Shutdown::Both).ok();
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.close_links();
    }
}

fn read_messages(link: &TcpStream, daemon: &str, received: &Sender<(String, Body)>) -> Option<()> {
    let mut link = BufReader::new(link);
    loop {
        let lines = link.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("Content-Length: ")?.parse().ok()?];
        assert_eq!(header("Libprocess-From: "), Some(daemon));
        link.read_exact(&mut body).ok()?;
        received.send((head[0].clone(), Body(body.into()))).ok()?;
    }
}

/// An encoded message.
#[derive(Debug)]
pub(super) struct Body(pub(super) bytes::Bytes);

impl Body {
    /// Returns the first value of a length-delimited field.
    pub(super) fn field(&self, number: u32) -> Result<Body> {
        let mut rest = &self.0[..];
        let mut value = bytes::Bytes::new();
        loop {
            let (found, kind) = encoding::decode_key(&mut rest).context("the field is missing")?;
            if found == number {
                encoding::bytes::merge(kind, &mut value, &mut rest, DecodeContext::default())?;
                return Ok(Body(value));
            }
            encoding::skip_field(kind, found, &mut rest, DecodeContext::default())?;
        }
    }

    pub(super) fn decode<T: Message + Default>(&self, number: u32) -> Result<T> {
        Ok(T::decode(self.field(number)?.0)?)
    }

    pub(super) fn text(&self, number: u32) -> Result<String> {
        Ok(String::from_utf8(self.field(number)?.0.into())?)
    }
}

/// Encodes a length-delimited field.
pub(super) fn field(number: u32, value: impl Into<Vec<u8>>) -> Vec<u8> {
    let mut encoded = Vec::new();
    encoding::bytes::encode(number, &value.into(), &mut encoded);
    encoded
}

/// Encodes a field that holds an id, such as a `TaskID`.
pub(super) fn id(number: u32, value: &str) -> Vec<u8> {
    field(number, field(1, value))
}
