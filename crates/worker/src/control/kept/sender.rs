//! Stores a client's revoke or pause in the broker, since no worker may be running to hear it. Starting workers read
//! this *backlog* of requests. On RabbitMQ it is a queue, the *inbox*, and elsewhere it is the notes at a ledger.
//! `python/celeriac/kept_revokes.py` does the same.

use celeriac_broker::Error;
use celeriac_broker::ledger::{Leave, Note};
use celeriac_protocol::Message;
use celeriac_protocol::control::commands::is_kept;

use super::snapshot::ledger_name;
use super::{inbox, notes};
use crate::base::wall::now;
use crate::broker::topology::ControlSettings;
use crate::publish::Producer;

/// Stores a command if it revokes or pauses. Call it before the broadcast: a starting worker subscribes to commands
/// before it reads the backlog, so it then gets the command in one of the two ways.
pub async fn keep_revoke(producer: &Producer, control: &ControlSettings, method: &str, message: &Message) {
    if !is_kept(method) {
        return;
    }
    let (keeps_all, when) = (producer.settings().keeps_all_revokes, when_to_leave(producer));
    // The broadcast itself reaches the inbox, unless a restart of the broker has removed its binding. Only
    // `celeriac_keep_revokes` guards against that with a direct copy.
    let has_inbox = producer.control_publisher().transport().quirks().speaks_amqp;
    if has_inbox && !keeps_all {
        return;
    }
    let stored = match store(producer, control, (now(), message), when).await {
        // The connection may turn out to be lost if it was idle.
        Err(Error::Lost(_)) => store(producer, control, (now(), message), when).await,
        stored => stored,
    };
    match stored {
        Err(error) if keeps_all && !has_inbox => {
            tracing::warn!("Only running workers get this revoke: {error}")
        }
        Err(error) => tracing::debug!("cannot keep a revoke: {error}"),
        Ok(()) => {}
    }
}

/// The ledger and the note of a revoke, for a sender that leaves the note by other means.
pub fn revoke_note(
    producer: &Producer,
    control: &ControlSettings,
    request: &Message,
) -> (String, Note, Leave) {
    (ledger_name(control), notes::note(now(), request), when_to_leave(producer))
}

/// Unless the app has set `celeriac_keep_revokes`, a note is left only if the ledger is in use already, so that it does not
/// pile up where no worker reads it.
fn when_to_leave(producer: &Producer) -> Leave {
    if producer.settings().keeps_all_revokes { Leave::Always } else { Leave::IfRead }
}

/// Adds a request with its time to the backlog.
pub(super) async fn store(
    producer: &Producer,
    control: &ControlSettings,
    (time, message): (f64, &Message),
    when: Leave,
) -> Result<(), Error> {
    let publisher = producer.control_publisher();
    if publisher.transport().quirks().speaks_amqp {
        return publisher.publish(&inbox::address(control), message.clone()).await.map(drop);
    }
    let connection = publisher.connection().await?;
    let left = notes::notes_of(&*connection)?
        .leave_note(&ledger_name(control), &notes::note(time, message), when)
        .await;
    publisher.note_outcome(&connection, &left);
    left
}
