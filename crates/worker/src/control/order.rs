//! Keeps the effects of remote control commands in order, although later commands may *overtake* a slow one: they start
//! before it has ended. Commands that change the worker queue up at the lock `Commands::turn`. `is_own` is true for a
//! command that the program defines. A revoke is stored twice: `keeper` and `revokes` write it to the broker, and
//! `revoked_results` writes the state `REVOKED` to the result store.
//!
//! | command | waits for |
//! |---|---|
//! | one that only reads, `shutdown`, `heartbeat` | nothing |
//! | a revoke | nothing. It is repeated after the commands that it has overtaken, which might undo it. |
//! | any other | those before it. A command that the program defines also waits until earlier revokes are stored. |

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::Map;
use celeriac_protocol::control::commands::{self, Kind};

use super::commands::Commands;
use super::error::Answer;
use super::revoke;
use crate::shared::Consumer;

/// A reply waits until its revokes are stored, unless the storing stalls for so long. Clients wait only a second.
const STALLED: Duration = Duration::from_millis(500);
/// A command of the program waits for the result store until that stalls for so long. Otherwise the state `REVOKED` of
/// an earlier revoke might be stored later, and undo the command's effect.
const UNAVAILABLE: Duration = Duration::from_secs(8);

pub(super) fn is_revoke(commands: &Commands, method: &str) -> bool {
    ["revoke", "terminate"].contains(&method) && !commands.is_own(method)
}

/// Carries out a command, and passes its outcome to `reply`.
pub(super) async fn call<F: Future>(
    consumer: &Arc<Consumer>,
    commands: &Commands,
    (method, arguments): (&str, Map),
    reply: impl FnOnce(Answer) -> F,
) {
    if is_revoke(commands, method) {
        let overtakes = commands.turn.try_lock().is_err();
        let ids_to_repeat = arguments.get("task_id").filter(|_| overtakes).cloned();
        let outcome = commands.call(consumer, method, arguments).await;
        let repeat = async {
            let ids = ids_to_repeat?;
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
    let is_stamp_revoke = method == "revoke_by_stamped_headers";
    let is_ordered = !is_stamp_revoke && !changes_nothing(commands, method);
    let turn = if is_ordered { Some(commands.turn.lock().await) } else { None };
    if is_ordered && commands.is_own(method) {
        consumer.revoked_results.settled(UNAVAILABLE).await;
    }
    let outcome = commands.call(consumer, method, arguments).await;
    drop(turn);
    // An ordered command may have undone a revoke.
    if is_ordered || is_stamp_revoke {
        until_stored(consumer, commands).await;
    }
    reply(outcome).await;
}

/// Whether the order of a command has no effect. That holds for an unknown one too.
fn changes_nothing(commands: &Commands, method: &str) -> bool {
    ["shutdown", "heartbeat"].contains(&method)
        || commands.reading.contains(method)
        || commands::find(method).map_or(!commands.is_own(method), |command| command.kind == Kind::Inspect)
}

/// Waits for a limited time until the broker has stored this worker's revokes, pauses and undone revokes.
async fn until_stored(consumer: &Consumer, commands: &Commands) {
    tokio::join!(commands.keeper.until_stored(STALLED), consumer.revokes.until_stored(STALLED));
}
