//! RabbitMQ's management HTTP API, and virtual hosts made through it.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};

use crate::amqp::{AmqpProbe, Queue};
use crate::poll::poll;

/// guest:guest
const CREDENTIALS: &str = "Z3Vlc3Q6Z3Vlc3Q=";

/// A virtual host of one test's own, deleted with all its queues and users at drop.
#[derive(Debug)]
pub struct Vhost {
    name: String,
    amqp: u16,
    management: u16,
    users: Mutex<Vec<String>>,
}

impl Vhost {
    /// Makes one on the server with these ports.
    pub(crate) fn on_ports(name: &str, amqp: u16, management: u16) -> Self {
        let vhost = Self { name: name.to_owned(), amqp, management, users: Mutex::default() };
        request(vhost.management, "PUT", &format!("vhosts/{name}"), None);
        let all = json!({"configure": ".*", "write": ".*", "read": ".*"});
        request(vhost.management, "PUT", &format!("permissions/{name}/guest"), Some(&all));
        vhost
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its broker URL.
    pub fn url(&self) -> String {
        format!("amqp://guest:guest@127.0.0.1:{}/{}", self.amqp, self.name)
    }

    /// Has a policy send the unroutable messages of all exchanges to one queue, so that the broker returns none.
    ///
    /// # Panics
    /// When the management API does not answer or refuses.
    pub fn keep_unroutable(&self) {
        let (name, exchange) = (&self.name, json!({"type": "fanout", "durable": true}));
        let policy = json!({
            "pattern": "^(?!unrouted$)", "apply-to": "exchanges", "definition": {"alternate-exchange": "unrouted"}
        });
        for (method, path, body) in [
            ("PUT", format!("exchanges/{name}/unrouted"), exchange),
            ("PUT", format!("queues/{name}/unrouted"), json!({"durable": true})),
            ("POST", format!("bindings/{name}/e/unrouted/q/unrouted"), json!({})),
            ("PUT", format!("policies/{name}/unrouted"), policy),
        ] {
            request(self.management, method, &path, Some(&body));
        }
    }

    /// The broker URL of a new user, who may configure, write and read what these regular expressions match: of names of
    /// exchanges and queues.
    ///
    /// # Panics
    /// When the management API does not answer or refuses.
    pub fn user(&self, configure: &str, write: &str, read: &str) -> String {
        let mut users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        let user = format!("{}-user-{}", self.name, users.len());
        let known = json!({"password": "secret", "tags": ""});
        request(self.management, "PUT", &format!("users/{user}"), Some(&known));
        let may = json!({"configure": configure, "write": write, "read": read});
        request(self.management, "PUT", &format!("permissions/{}/{user}", self.name), Some(&may));
        let url = format!("amqp://{user}:secret@127.0.0.1:{}/{}", self.amqp, self.name);
        users.push(user);
        url
    }

    /// Limits all rights of the users from [`user`](Self::user) to the names that match a pattern.
    pub fn restrict_users(&self, pattern: &str) {
        let may = json!({"configure": pattern, "write": pattern, "read": pattern});
        for user in self.users.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            request(self.management, "PUT", &format!("permissions/{}/{user}", self.name), Some(&may));
        }
    }

    /// A queue's exact depth, or `None` when there is no such queue.
    pub fn queue(&self, queue: &str) -> Option<Queue> {
        AmqpProbe::open(self.amqp, &self.name).queue(queue)
    }

    /// A small blocking AMQP client on this virtual host.
    pub fn probe(&self) -> AmqpProbe {
        AmqpProbe::open(self.amqp, &self.name)
    }

    /// Asks the server to close every connection of this virtual host, and says how many it closed.
    ///
    /// The management API learns of a new connection a moment later, so this waits for the first one to show.
    pub fn close_all_connections(&self) -> usize {
        let path = format!("vhosts/{}/connections", self.name);
        let names: Vec<String> = poll(Duration::from_secs(10), || {
            let listed = request(self.management, "GET", &path, None);
            let names: Vec<String> = listed.as_array()?.iter().filter_map(connection_name).collect();
            (!names.is_empty()).then_some(names)
        })
        .unwrap_or_default();
        for name in &names {
            let path = format!("connections/{}", percent_encoded(name));
            let _ = call(self.management, "DELETE", &path, None);
        }
        names.len()
    }
}

impl Drop for Vhost {
    fn drop(&mut self) {
        let users = self.users.get_mut().unwrap_or_else(PoisonError::into_inner);
        // The server may be stopped by now.
        for user in users {
            let _ = call(self.management, "DELETE", &format!("users/{user}"), None);
        }
        let _ = call(self.management, "DELETE", &format!("vhosts/{}", self.name), None);
    }
}

fn connection_name(connection: &Value) -> Option<String> {
    connection.get("name")?.as_str().map(str::to_owned)
}

/// One request that must succeed; the answer is `Null` when it has no body.
pub(crate) fn request(port: u16, method: &str, path: &str, body: Option<&Value>) -> Value {
    match call(port, method, path, body) {
        Ok((200..=299, value)) => value,
        Ok((status, value)) => panic!("{method} /api/{path}: {status} {value}"),
        Err(error) => panic!("{method} /api/{path}: {error}"),
    }
}

/// One request: the status and the JSON of the answer.
pub(crate) fn call(port: u16, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, Value)> {
    let (status, body) = http(port, method, &format!("api/{path}"), body)?;
    Ok((status, serde_json::from_str(&body).unwrap_or(Value::Null)))
}

/// One request: the status and the answer's body. HTTP 1.0, so that the answer ends with the connection.
pub(crate) fn http(port: u16, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, String)> {
    let body = body.map(Value::to_string).unwrap_or_default();
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    write!(
        stream,
        "{method} /{path} HTTP/1.0\r\nHost: 127.0.0.1\r\nAuthorization: Basic {CREDENTIALS}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer);
    let (head, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.ok_or(io::ErrorKind::InvalidData)?, body.to_owned()))
}

pub(crate) fn percent_encoded(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => char::from(byte).to_string(),
            _ => format!("%{byte:02X}"),
        })
        .collect()
}
