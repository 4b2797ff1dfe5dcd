//! Blocks on a queue's list until a message arrives, in a way that a kill cannot lose the message. It is first leased
//! under a reserved tag, as a *claim*. The session's next script returns it to the list and fetches it as usual.
//!
//! ```text
//! list ── BRPOPLPUSH ─▶ handover list ── claim.lua ─▶ lease ── the session's next script ─▶ front of the list, fetched
//! ```
//!
//! The script is sent together with `BRPOPLPUSH`, so Redis runs it as soon as the message has moved, whatever has become
//! of this process. The claim is then a lease like any other, which Celery's workers restore too. If the session has
//! unsubscribed or its heartbeats have stopped, the script puts the message back instead.
//!
//! Redis drops the script if it finds the socket closed between the two. The message then stays in the *handover list*,
//! a temporary list of the queue, until the next claim or subscription, or until others find this connection dead.

use std::time::Duration;

use celeriac_redis_client::Connection;
use redis::{RedisResult, Value};

use crate::client::within;
use crate::connection_state::ConnectionState;
use crate::leases::format::suffix;
use crate::taken;

/// The script is sent as text and not by its hash, since Redis may forget scripts while the socket is blocked.
const SCRIPT: &str = include_str!("../lua/claim.lua");
/// Claims have higher numbers than all deliveries, so they are requeued behind them.
const FIRST_NUMBER: u64 = 1 << 62;
/// A socket that has received a larger message is closed, because its buffer would keep that size.
const MAX_BUFFER: usize = 1 << 20;

/// The names by which one session claims messages of one list, one at a time.
pub(super) struct Claim {
    pub list: String,
    pub handover: String,
    pub tag: String,
    /// A lease is `[message, "", queue]`, and this is the part after the message.
    pub suffix: Vec<u8>,
    /// The key of the queue's set of consumers, and this session's name in that set.
    consumers: String,
    consumer: String,
    /// The session, and the number of the lease.
    lease: (u64, u64),
}

pub(super) struct Turn {
    /// The socket, if the next wait may reuse it.
    pub socket: Option<Connection>,
    /// False when the time ran out.
    pub has_message: bool,
    /// How many of celeriac's sessions consume the queue; 0 when the script did not count them.
    pub consumers: usize,
}

impl Claim {
    /// `number` is unique within the session.
    pub(super) fn new(
        connection: &ConnectionState,
        session: u64,
        number: u64,
        queue: &str,
        list: String,
    ) -> Self {
        let (keys, consumer) = (&connection.client.keys, format!("{}.{session}", connection.owner));
        Claim {
            list,
            handover: keys.handover(queue),
            tag: format!("{consumer}.{}", FIRST_NUMBER + number),
            suffix: suffix(queue),
            consumers: keys.consumers(queue),
            consumer,
            lease: (session, FIRST_NUMBER + number),
        }
    }

    /// Waits for a message, on this socket or a new one. After an error, a message may be claimed all the same.
    pub(super) async fn wait(
        &self,
        connection: &ConnectionState,
        socket: Option<Connection>,
        time: Duration,
    ) -> RedisResult<Turn> {
        let ConnectionState { client, owner, .. } = connection;
        let keys = &client.keys;
        // Recorded first, so that the next connection looks for this lease if this one is lost.
        connection.taken.add(self.lease.0, taken::one(&self.lease.1));
        let mut commands = redis::pipe();
        commands.cmd("BRPOPLPUSH").arg(&self.list).arg(&self.handover).arg(time.as_secs());
        // The script takes six keys, and then four arguments.
        commands.cmd("EVAL").arg(SCRIPT).arg(6).arg(&self.handover).arg(&self.list).arg(&self.consumers);
        commands.arg(keys.own("owners")).arg(keys.unacked()).arg(keys.unacked_index());
        commands.arg(&self.tag).arg(&self.suffix).arg(owner).arg(&self.consumer);
        let mut socket = match socket {
            Some(socket) => socket,
            None => client.open_blocking().await?,
        };
        let time = time.saturating_add(keys.options.socket_timeout);
        let answers = within(time, socket.send_packed_commands(&commands, 0, 2)).await?;
        let answers = Value::Array(answers).extract_error()?;
        // Both replies are read. The script's says whether it has found a message or a lease, and counts the consumers.
        let (moved, (is_found, consumers)): (Value, (bool, usize)) = redis::from_redis_value(answers)?;
        let is_large = matches!(&moved, Value::BulkString(message) if message.len() > MAX_BUFFER);
        Ok(Turn {
            socket: (!is_large).then_some(socket),
            has_message: is_found || moved != Value::Nil,
            consumers,
        })
    }
}
