//! Keeps the effects of commands in order, although a slow one does not hold up the mailbox.
//!
//! | command | waits for |
//! |---|---|
//! | one that only reads, `shutdown`, `heartbeat` | nothing |
//! | a revoke | nothing. Its ids are flagged again after the commands that it has overtaken, which might undo it. |
//! | any other | those before it. The program's own also waits until earlier revokes are stored. |

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::control::commands::{self, Kind};
use celeriac_protocol::{Map, Value};

use super::commands::Commands;
use super::error::CommandError;
use super::revoke;
use crate::shared::Consumer;

/// No reply waits for a store that has taken no revoke for so long. Clients wait a second for a reply.
const STALLED: Duration = Duration::from_millis(500);
/// The same for a command of the program, which a revoke that is stored later might undo.
const UNAVAILABLE: Duration = Duration::from_secs(8);

pub(super) fn is_revoke(commands: &Commands, method: &str) -> bool {
    ["revoke", "terminate"].contains(&method) && !commands.is_own(method)
}

/// Carries out a command, and passes its outcome to `reply`.
pub(super) async fn call<F: Future>(
    consumer: &Arc<Consumer>,
    commands: &Commands,
    (method, arguments): (&str, Map),
    reply: impl FnOnce(Result<Value, CommandError>) -> F,
) {
    if is_revoke(commands, method) {
        let overtakes = commands.turn.try_lock().is_err();
        let again = arguments.get("task_id").filter(|_| overtakes).cloned();
        let outcome = commands.call(consumer, method, arguments).await;
        let repeat = async {
            let ids = again?;
            let _turn = commands.turn.lock().await;
            commands.keeper.revoke_again(ids.clone());
            revoke::ids(ids).map(|ids| consumer.revokes.revoke(&ids)).ok()
        };
        let answer = async {
            tokio::join!(consumer.revoked_results.settled(STALLED), until_stored(consumer, commands));
            reply(outcome).await;
        };
        tokio::join!(repeat, answer);
        return;
    }
    let is_free = ["shutdown", "heartbeat", "revoke_by_stamped_headers"].contains(&method)
        || commands.reading.contains(method)
        || commands::find(method).map_or(!commands.is_own(method), |command| command.kind == Kind::Inspect);
    let turn = if is_free { None } else { Some(commands.turn.lock().await) };
    if !is_free && commands.is_own(method) {
        consumer.revoked_results.settled(UNAVAILABLE).await;
    }
    let outcome = commands.call(consumer, method, arguments).await;
    drop(turn);
    // It may have revoked a stamp, or undone a revoke.
    if !is_free || method == "revoke_by_stamped_headers" {
        until_stored(consumer, commands).await;
    }
    reply(outcome).await;
}

async fn until_stored(consumer: &Consumer, commands: &Commands) {
    tokio::join!(commands.keeper.until_stored(STALLED), consumer.revokes.until_stored(STALLED));
}
