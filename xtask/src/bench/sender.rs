//! Clients that send faster than any worker takes messages in.

use std::io::{BufRead, BufReader, BufWriter, Write};
use std::net::{Ipv4Addr, TcpStream};

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use celeriac_testkit::AmqpProbe;

use crate::bench::fill::{QUEUE, body, id, publish_at};
use crate::broker::Broker;

/// One connection.
pub enum Sender {
    Amqp(AmqpProbe),
    Redis { answers: BufReader<TcpStream>, commands: BufWriter<TcpStream>, sent: usize },
}

impl Sender {
    /// Connects to a broker, which has the queue then.
    pub fn open(broker: &Broker) -> Result<Self> {
        if let Broker::RabbitMq(server) = broker {
            let mut probe = AmqpProbe::open(server.port(), "/");
            probe.declare(QUEUE);
            return Ok(Sender::Amqp(probe));
        }
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, broker.port()))?;
        Ok(Sender::Redis {
            answers: BufReader::new(stream.try_clone()?),
            commands: BufWriter::new(stream),
            sent: 0,
        })
    }

    /// Sends a task; it may wait for the next [`flush`](Self::flush).
    pub fn send(&mut self, task: &str, number: u32, eta: Option<&str>, padding: &str) -> Result<()> {
        match self {
            Sender::Amqp(probe) => publish_at(probe, task, number, eta, padding),
            Sender::Redis { commands, sent, .. } => {
                let text = envelope(task, number, eta, padding);
                write!(commands, "*3\r\n$5\r\nLPUSH\r\n$6\r\n{QUEUE}\r\n${}\r\n{text}\r\n", text.len())?;
                *sent += 1;
                if *sent == 1_000 {
                    self.flush()?;
                }
            }
        }
        Ok(())
    }

    pub fn flush(&mut self) -> Result<()> {
        match self {
            Sender::Amqp(probe) => probe.flush(),
            Sender::Redis { answers, commands, sent } => {
                commands.flush()?;
                let mut line = String::new();
                for _ in 0..std::mem::take(sent) {
                    line.clear();
                    answers.read_line(&mut line)?;
                    ensure!(line.starts_with(':'), "LPUSH: {line}");
                }
            }
        }
        Ok(())
    }

    /// How many tasks no worker has taken.
    pub fn left(&mut self) -> Result<u32> {
        match self {
            Sender::Amqp(probe) => Ok(probe.queue(QUEUE).map_or(0, |queue| queue.depth)),
            Sender::Redis { answers, commands, .. } => {
                write!(commands, "LLEN {QUEUE}\r\n")?;
                commands.flush()?;
                let mut line = String::new();
                answers.read_line(&mut line)?;
                Ok(line.trim().trim_start_matches(':').parse()?)
            }
        }
    }
}

/// A message as kombu keeps it in Redis.
fn envelope(task: &str, number: u32, eta: Option<&str>, padding: &str) -> String {
    let (id, body) = (id(number), BASE64_STANDARD.encode(body(number, padding)));
    let eta = eta.map_or("null".to_owned(), |eta| format!("\"{eta}\""));
    format!(
        r#"{{"body": "{body}", "content-encoding": "utf-8", "content-type": "application/json", "headers": {{"lang": "py",
 "task": "{task}", "id": "{id}", "shadow": null, "eta": {eta}, "expires": null, "group": null, "group_index": null,
 "retries": 0, "timelimit": [null, null], "root_id": "{id}", "parent_id": null, "argsrepr": "({number},)",
 "kwargsrepr": "{{}}", "origin": "gen19433@example", "ignore_result": true, "replaced_task_nesting": 0,
 "stamped_headers": null, "stamps": {{}}}}, "properties": {{"correlation_id": "{id}",
 "reply_to": "b13cdb3b-37e1-3405-bf02-b312c707af08", "delivery_mode": 2,
 "delivery_info": {{"exchange": "", "routing_key": "{QUEUE}"}}, "priority": 0, "body_encoding": "base64",
 "delivery_tag": "{id}"}}}}"#
    )
}
