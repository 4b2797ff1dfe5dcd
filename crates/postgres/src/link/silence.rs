//! Finds out whether a silent link is dead.
//!
//! A proxy can keep a connection open whose server is gone. That looks like a server that is frozen, or that waits for a lock
//! or a standby, and would still store what a new connection sends again. So a link ends only once a server has answered
//! another connection, and is not at work for this one.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::sleep;

use super::Link;

/// The silence after which another connection is tried. The pauses between further ones grow to `LONGEST_PAUSE`.
const SILENCE_LIMIT: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// How long a server that has just resumed may take to answer the link too.
const HEAD_START: Duration = Duration::from_secs(2);

impl Link {
    /// Returns the reason when the link is dead, or `None` when it is gone.
    pub(super) async fn until_dead(link: &Weak<Self>) -> Option<String> {
        let silence = || Some(link.upgrade()?.silence());
        let mut pause = SILENCE_LIMIT / 2;
        loop {
            if silence()? < SILENCE_LIMIT {
                pause = SILENCE_LIMIT / 2;
                sleep(SILENCE_LIMIT.saturating_sub(silence()?)).await;
                continue;
            }
            let (target, backend) = link.upgrade().map(|link| (link.target.clone(), link.backend.clone()))?;
            if target.has_forgotten(&backend).await {
                sleep(HEAD_START).await;
                let silence = silence()?;
                if silence >= SILENCE_LIMIT {
                    return Some(format!(
                        "the server answers others, but not this connection for {silence:.0?}"
                    ));
                }
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(2 * pause);
        }
    }
}
