//! An HTTP server on loopback that can misbehave.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

#[derive(Debug, Clone)]
pub struct Request {
    pub method: String,
    /// The path and the query.
    pub target: String,
    /// Header values, by lowercase header name.
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

impl Request {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    pub fn is_get_of(&self, part: &str) -> bool {
        self.method == "GET" && self.target.contains(part)
    }
}

pub struct Response {
    status: u16,
    headers: String,
    pub body: Vec<u8>,
    delivery: Delivery,
}

pub enum Delivery {
    Complete,
    /// Closes the connection after this many bytes.
    Cut(usize),
    /// Sends this many bytes, and then waits until the client closes the connection.
    Stall(usize),
    /// Sends this many pieces, with a pause before each piece.
    Slow(usize, Duration),
}

impl Response {
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Response {
        Response { status, headers: String::new(), body: body.into(), delivery: Delivery::Complete }
    }

    pub fn header(self, name: &str, value: &str) -> Response {
        Response { headers: format!("{}{name}: {value}\r\n", self.headers), ..self }
    }

    pub fn deliver(self, delivery: Delivery) -> Response {
        Response { delivery, ..self }
    }
}

pub struct Server {
    address: SocketAddr,
    state: Arc<State>,
    listener: Option<JoinHandle<()>>,
}

struct State {
    handler: Box<dyn Fn(&Request) -> Response + Send + Sync>,
    requests: Mutex<Vec<Request>>,
    is_stopped: AtomicBool,
}

impl Server {
    pub fn start(
        ip: &str,
        handler: impl Fn(&Request) -> Response + Send + Sync + 'static,
    ) -> Server {
        let listener = TcpListener::bind((ip, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let handler = Box::new(handler);
        let state =
            Arc::new(State { handler, requests: Mutex::default(), is_stopped: false.into() });

        let shared = state.clone();
        let listener = thread::spawn(move || {
            let is_running = |_: &TcpStream| !shared.is_stopped.load(Ordering::SeqCst);
            for stream in listener.incoming().flatten().take_while(is_running) {
                let state = shared.clone();
                thread::spawn(move || serve(stream, &state));
            }
        });
        Server { address, state, listener: Some(listener) }
    }

    pub fn host(&self) -> String {
        self.address.to_string()
    }

    pub fn requests(&self) -> Vec<Request> {
        self.state.requests.lock().clone()
    }

    /// Counts the GET requests whose target contains `part`.
    pub fn count_gets(&self, part: &str) -> usize {
        self.requests().iter().filter(|request| request.is_get_of(part)).count()
    }

    /// Counts the connections that are being served.
    pub fn connections(&self) -> usize {
        Arc::strong_count(&self.state) - 2
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, Ordering::SeqCst);
        TcpStream::connect(self.address).unwrap();
        self.listener.take().unwrap().join().unwrap();
    }
}

fn serve(mut stream: TcpStream, state: &State) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    if reader.fill_buf()?.first().is_none_or(|byte| *byte == TLS_HANDSHAKE) {
        return stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    }

    let request = read_request(&mut reader)?;
    state.requests.lock().push(request.clone());
    let Response { status, headers, body, delivery } = (state.handler)(&request);

    let length = body.len();
    let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n");
    stream.write_all(format!("{head}{headers}\r\n").as_bytes())?;
    match delivery {
        _ if request.method == "HEAD" => Ok(()),
        Delivery::Complete => stream.write_all(&body),
        Delivery::Cut(bytes) => stream.write_all(&body[..bytes.min(length)]),
        Delivery::Stall(bytes) => {
            stream.write_all(&body[..bytes])?;
            reader.read(&mut [0]).map(drop)
        }
        Delivery::Slow(pieces, pause) => {
            for piece in body.chunks(length.div_ceil(pieces)) {
                thread::sleep(pause);
                stream.write_all(piece)?;
            }
            Ok(())
        }
    }
}

fn read_request(reader: &mut impl BufRead) -> io::Result<Request> {
    let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|l| !l.is_empty());
    let first = lines.next().unwrap_or_default();
    let [method, target, _] = Vec::from_iter(first.split(' '))[..] else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let header =
        |line: String| line.split_once(": ").map(|(k, v)| (k.to_lowercase(), v.to_owned()));
    let headers: BTreeMap<_, _> = lines.filter_map(header).collect();
    let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
    let body = io::read_to_string(reader.take(length))?;
    Ok(Request { method: method.to_owned(), target: target.to_owned(), headers, body })
}
