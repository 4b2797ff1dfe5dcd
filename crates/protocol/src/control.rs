//! Remote control by pidbox: the request that a client broadcasts (`kombu/pidbox.py`), and the list of
//! [`commands`].

pub mod commands;
pub mod pattern;

use crate::{Map, Value};

/// The fanout exchange of requests: `celery.pidbox` for the namespace `celery` (`control_exchange`).
pub fn exchange(namespace: &str) -> String {
    format!("{namespace}.pidbox")
}

/// The direct exchange of replies: `reply.celery.pidbox`.
pub fn reply_exchange(namespace: &str) -> String {
    format!("reply.{namespace}.pidbox")
}

/// The queue from which a node consumes its requests: `w1@host.celery.pidbox`.
pub fn queue(hostname: &str, namespace: &str) -> String {
    format!("{hostname}.{namespace}.pidbox")
}

/// The queue from which a client consumes its replies. The client's id is also the routing key.
pub fn reply_queue(oid: &str, namespace: &str) -> String {
    format!("{oid}.reply.{namespace}.pidbox")
}

/// A request to some or all workers.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Request {
    pub method: String,
    /// Its keyword arguments.
    pub arguments: Map,
    /// The nodes that must answer. All do if this is absent or empty.
    pub destination: Option<Vec<String>>,
    /// Without a destination: a pattern for the hostnames that must answer, in the syntax of `matcher`.
    pub pattern: Option<String>,
    /// `glob` or `pcre`.
    pub matcher: Option<String>,
    /// The id of the request, which each reply repeats in a header.
    pub ticket: Option<String>,
    /// The address for replies. If it is absent, the client expects none.
    pub reply_to: Option<ReplyTo>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplyTo {
    pub exchange: String,
    pub routing_key: String,
}

/// A message that is not a valid request. It has no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    #[error("a control request must be a dict, not {0}")]
    NoDict(&'static str),
    #[error("the control request has no {0}")]
    Missing(&'static str),
    #[error("{field} of the control request must be {wanted}, not {found}")]
    Type { field: &'static str, wanted: &'static str, found: &'static str },
}

impl Request {
    /// Reads a decoded body. As in kombu, values that are false in Python count as absent, and unknown keys
    /// are ignored.
    ///
    /// # Errors
    /// When the value is not a dict, has no method, or a key has the wrong type.
    pub fn read(value: Value) -> Result<Self, ControlError> {
        let Value::Map(body) = value else { return Err(ControlError::NoDict(value.type_name())) };
        let mut request = Request::default();
        for (key, value) in body.into_iter().filter(|(_, value)| value.is_true()) {
            match key.as_ref() {
                "method" => request.method = text("method", value)?,
                "arguments" => request.arguments = map("arguments", value)?,
                "destination" => request.destination = Some(destination(value)?),
                "pattern" => request.pattern = Some(text("pattern", value)?),
                "matcher" => request.matcher = Some(text("matcher", value)?),
                "ticket" => request.ticket = Some(text("ticket", value)?),
                "reply_to" => request.reply_to = Some(ReplyTo::read(value)?),
                _ => {}
            }
        }
        if request.method.is_empty() {
            return Err(ControlError::Missing("method"));
        }
        Ok(request)
    }

    /// The body, with the keys in kombu's order.
    pub fn into_value(self) -> Value {
        let destination =
            self.destination.map(|names| Value::List(names.into_iter().map(Value::from).collect()));
        let mut body = Map::with_capacity(7);
        body.insert("method", self.method);
        body.insert("arguments", self.arguments);
        body.insert("destination", destination);
        body.insert("pattern", self.pattern);
        body.insert("matcher", self.matcher);
        if let Some(ticket) = self.ticket {
            body.insert("ticket", ticket);
        }
        if let Some(ReplyTo { exchange, routing_key }) = self.reply_to {
            let entries = [("exchange", exchange.into()), ("routing_key", routing_key.into())];
            body.insert("reply_to", Map::from_iter(entries));
        }
        Value::Map(body)
    }

    /// Whether this node must answer: by the destination, else by pattern and matcher. Without both, all
    /// nodes must.
    ///
    /// An unknown matcher and an invalid or too large pattern match no node.
    pub fn is_for(&self, hostname: &str) -> bool {
        match (&self.destination, &self.pattern, &self.matcher) {
            (Some(names), ..) if !names.is_empty() => names.iter().any(|name| name == hostname),
            (_, Some(pattern), Some(matcher)) if !pattern.is_empty() && !matcher.is_empty() => {
                pattern::matches(matcher, pattern, hostname)
            }
            _ => true,
        }
    }
}

impl ReplyTo {
    fn read(value: Value) -> Result<Self, ControlError> {
        let mut fields = map("reply_to", value)?;
        let mut take = |field| fields.remove(field).ok_or(ControlError::Missing(field));
        let (exchange, routing_key) = (take("exchange")?, take("routing_key")?);
        Ok(ReplyTo { exchange: text("exchange", exchange)?, routing_key: text("routing_key", routing_key)? })
    }
}

fn text(field: &'static str, value: Value) -> Result<String, ControlError> {
    match value {
        Value::String(text) => Ok(text),
        other => Err(wrong(field, "str", &other)),
    }
}

fn map(field: &'static str, value: Value) -> Result<Map, ControlError> {
    match value {
        Value::Map(map) => Ok(map),
        other => Err(wrong(field, "dict", &other)),
    }
}

/// Reads a list of names. A single name is valid, too, because Python's `in` also works with a string.
fn destination(value: Value) -> Result<Vec<String>, ControlError> {
    match value {
        Value::List(names) => names.into_iter().map(|name| text("destination", name)).collect(),
        name @ Value::String(_) => Ok(vec![text("destination", name)?]),
        other => Err(wrong("destination", "list", &other)),
    }
}

fn wrong(field: &'static str, wanted: &'static str, found: &Value) -> ControlError {
    ControlError::Type { field, wanted, found: found.type_name() }
}
