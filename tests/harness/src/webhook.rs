//! A receiver of notifications that can fail, hang and redirect: [`Webhook`].

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde_json::Value;

use crate::{Machine, Wait, scaled_timeout};

/// Covers the minute for which a problem must last, and the minute between two messages.
const TIMEOUT_S: u64 = 300;

/// The reaction of a [`Webhook`] to a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Reaction {
    #[default]
    Accept,
    /// Answers with the status 500.
    Fail,
    /// Keeps the connection open without an answer.
    Hang,
    /// Redirects to this URL.
    Redirect(String),
}

/// A request that a [`Webhook`] has read.
#[derive(Clone, Debug)]
pub struct Received {
    pub time: SystemTime,
    /// `Null` unless the body is JSON.
    pub body: Value,
    pub is_accepted: bool,
}

#[derive(Default)]
struct Inbox {
    reaction: Reaction,
    requests: Vec<Received>,
}

/// An HTTP server that records its requests. It runs until the process exits.
pub struct Webhook {
    address: SocketAddr,
    inbox: Arc<Mutex<Inbox>>,
}

impl Webhook {
    /// The path of the URL and the body of each response. Mezzo must never show this text.
    pub const SECRET: &str = "secret-of-the-webhook";

    /// Listens on a free port in the caller's network namespace.
    pub fn start(ip: IpAddr) -> Result<Self> {
        let listener = TcpListener::bind((ip, 0))?;
        let webhook = Self { address: listener.local_addr()?, inbox: Arc::default() };

        let inbox = Arc::clone(&webhook.inbox);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let inbox = Arc::clone(&inbox);
                std::thread::spawn(move || serve(&stream, &inbox));
            }
        });
        Ok(webhook)
    }

    /// Listens on a machine of a joined cluster.
    pub fn on(machine: &Machine) -> Result<Self> {
        machine.host().run(|| Self::start(machine.ip().into()))
    }

    /// Listens on the machine `user`, and adds a target there. `arguments` follow
    /// `mezzo notify add`. The `administrator` allows the private address.
    pub fn subscribe(administrator: &Machine, user: &Machine, arguments: &[&str]) -> Result<Self> {
        let webhook = Self::on(user)?;
        administrator.run(&["notify", "allow", &user.ip().to_string()])?;
        user.run_with_input(&[&["notify", "add"], arguments].concat(), &webhook.url())?;
        Ok(webhook)
    }

    pub fn url(&self) -> String {
        format!("http://{}/{}", self.address, Self::SECRET)
    }

    /// Sets the reaction to all later requests.
    pub fn set_reaction(&self, reaction: Reaction) {
        self.inbox.lock().reaction = reaction;
    }

    /// Returns all requests so far, oldest first.
    pub fn requests(&self) -> Vec<Received> {
        self.inbox.lock().requests.clone()
    }

    /// Returns the bodies of the accepted requests.
    pub fn messages(&self) -> Vec<Value> {
        let accepted = self.requests().into_iter().filter(|request| request.is_accepted);
        accepted.map(|request| request.body).collect()
    }

    /// Returns the entries of the journal in all accepted messages.
    pub fn entries(&self) -> Vec<Value> {
        let messages = self.messages();
        let lists = messages.iter().filter_map(|message| message["entries"].as_array());
        lists.flatten().cloned().collect()
    }

    /// Waits for an accepted message whose text contains all `words` in one line.
    pub fn wait_for(&self, words: &[&str]) -> Result<Value> {
        let has_words = |message: &&Value| {
            let mut lines = message["text"].as_str().unwrap_or_default().lines();
            lines.any(|line| words.iter().all(|word| line.contains(word)))
        };

        let wait = Wait { timeout: scaled_timeout(TIMEOUT_S), ..Wait::default() };
        wait.until(&format!("a message with {words:?}"), || {
            let messages = self.messages();
            let found = messages.iter().find(has_words).cloned();
            found.with_context(|| format!("the messages are {}", Value::from(messages)))
        })
    }
}

fn serve(mut stream: &TcpStream, inbox: &Mutex<Inbox>) -> Result<()> {
    let body = serde_json::from_slice(&read_body(stream)?).unwrap_or_default();
    let reaction = inbox.lock().reaction.clone();
    let is_accepted = reaction == Reaction::Accept;
    inbox.lock().requests.push(Received { time: SystemTime::now(), body, is_accepted });

    let head = match reaction {
        Reaction::Accept => "200 OK".to_owned(),
        Reaction::Fail => "500 Internal Server Error".to_owned(),
        Reaction::Redirect(url) => format!("307 Temporary Redirect\r\nlocation: {url}"),
        Reaction::Hang => {
            stream.read_to_end(&mut Vec::new())?;
            return Ok(());
        }
    };
    Ok(write!(stream, "HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{}", Webhook::SECRET)?)
}

fn read_body(stream: &TcpStream) -> Result<Vec<u8>> {
    let mut reader = BufReader::new(stream);
    let mut length = 0;
    loop {
        let line = reader.by_ref().lines().next().context("the request is incomplete")??;
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse()?;
        }
    }

    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(body)
}
