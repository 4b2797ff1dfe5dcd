//! Decides at which lists a session *waits in line*: it blocks on a list, as Celery's idle workers do.
//!
//! Redis gives a new message to the client that has been blocked on its list for longest, before it notifies anybody. So a
//! session that relies on notifications gets nothing beside Celery's workers. One that is always blocked would get too much,
//! since Celery's workers go to the end of the line every second.
//!
//! | term | meaning |
//! |---|---|
//! | wait | one `BRPOPLPUSH` (`claim.rs`). Each takes a socket, because only one list can be popped safely. |
//! | claim | the lease in which a wait leaves its message, until a fetch *releases* that back to the list |
//! | noisy list | one whose notifications the session ignores while it waits there |
//! | doze | the long pause of an idle worker that has `polling_interval` |
//! | miss | a notification after which the fetch finds nothing |
//! | turn | the session's right to wait at a list |
//! | crowd | so many consumers of a queue that a fetch by each, for every message, is too costly |
//!
//! | at a list, the session | then it |
//! |---|---|
//! | has missed as many messages in a row as the queue has celeriac consumers | waits for one message |
//! | is in a crowd, and has missed a few | stays in line and ignores the notifications, so a message wakes one session |
//! | keeps missing while it waits | ignores them too: they may concern a list of that name in another database |
//! | has no notifications | always waits |

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::backoff::Backoff;
use celeriac_redis_client::Connection;
use redis::RedisResult;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::Instant;

use super::claim::{Claim, Turn};
use super::held::ConsumedQueue;
use crate::connection_state::ConnectionState;
use crate::error::is_denied;
use crate::signals::List;

/// At how many lists a session waits at once, with notifications and without. Hosted servers limit the connections.
const MAX_WAITS: usize = 3;
const MAX_WAITS_EVERYWHERE: usize = 8;
/// The same with `polling_interval`, which asks for few commands.
const MAX_WAITS_DOZING: usize = 32;
/// So many consumers of a queue are a crowd.
const CROWD: usize = 32;
/// So many misses beyond those that earn a turn show that the notifications of a list are of no use.
const NOISE: usize = 2;
/// When sockets are scarce, a list that has been quiet this long loses its turn. A noisy list gets more time, because
/// Redis notifies of it only once after each poll.
const QUIET: Duration = Duration::from_secs(2);
const QUIET_IF_NOISY: Duration = Duration::from_secs(30);
/// How long Redis may take to notice that a socket is closed.
const CLOSING_TIME: Duration = Duration::from_secs(30);
/// A wait's timeout is this times the number of waits, so that more lists cause no more requests.
const TIME_PER_WAIT: Duration = Duration::from_secs(45);
/// The longest timeout of a wait. Cloud gateways forget a socket after four idle minutes.
const MAX_TIME: Duration = Duration::from_secs(230);
/// The same with `polling_interval` and TCP keepalive, which keeps the socket known or detects its loss.
const MAX_TIME_DOZING: Duration = Duration::from_secs(900);
/// The first and the longest pause after waits that have failed.
const PAUSES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));
/// How long a socket is kept for the next wait.
const SPARE_TIME: Duration = Duration::from_secs(10);

pub(super) type Ended = Result<(Id, RedisResult<Turn>), JoinError>;

pub(super) struct Line {
    connection: Arc<ConnectionState>,
    session: u64,
    /// The number of the last claim, which makes its lease's tag unique.
    last_number: u64,
    /// The lists at which something is going on, the most urgent priority first.
    places: Vec<Place>,
    /// All others by their names, so that thousands of them cost no time.
    resting: HashMap<Vec<u8>, Place>,
    /// Without notifications, the session may wait at any list, so none rests.
    is_everywhere: bool,
    waits: JoinSet<RedisResult<Turn>>,
    /// The claims of waits that have ended, until the session has released them.
    ended: Vec<Arc<Claim>>,
    spare_sockets: Vec<(Connection, Instant)>,
    /// The server or its user does not allow waiting.
    is_denied: bool,
}

/// The session's place in line at one list, unrelated to prefetching. A queue has a list for each `step` of priority.
struct Place {
    queue: ConsumedQueue,
    step: usize,
    claim: Arc<Claim>,
    /// Redis has reported a change since the last fetch.
    is_changed: bool,
    /// The session has ignored a notification, so Redis may send no other before the next fetch.
    is_muted: bool,
    /// How many messages in a row others have taken.
    misses: usize,
    consumers: usize,
    /// Since when it is this session's turn. Ignored notifications and misses renew it, so it ages at a quiet list.
    turn: Option<Instant>,
    wait: Option<AbortHandle>,
    /// When a wait has ended without an answer. Redis may still fill its claim.
    cut_off: Option<Instant>,
    has_waited: bool,
    not_before: Instant,
    pauses: Backoff,
}

impl Place {
    fn may_rest(&self) -> bool {
        !self.is_changed
            && !self.is_muted
            && self.turn.is_none()
            && self.wait.is_none()
            && self.cut_off.is_none()
    }

    fn is_crowded(&self) -> bool {
        self.consumers >= CROWD
    }

    /// Whether a wait replaces the notifications.
    fn is_noisy(&self) -> bool {
        self.is_crowded() || self.misses >= self.consumers + NOISE
    }

    /// Whether the misses have earned a turn. In a crowd, 2 to 5 do: the number varies with the count of consumers that
    /// each session has seen, so that they do not all connect at once.
    fn is_starved(&self) -> bool {
        self.misses >= if self.is_crowded() { 2 + self.consumers % 4 } else { self.consumers }
    }
}

impl Line {
    pub(super) fn new(connection: Arc<ConnectionState>, session: u64) -> Self {
        let (places, resting, is_everywhere, waits, ended, spare_sockets, is_denied) = Default::default();
        Line {
            connection,
            session,
            last_number: 0,
            places,
            resting,
            is_everywhere,
            waits,
            ended,
            spare_sockets,
            is_denied,
        }
    }

    pub(super) fn add(&mut self, queue: &ConsumedQueue, consumers: usize) {
        for (step, list) in queue.lists.iter().enumerate() {
            self.last_number += 1;
            let claim =
                Claim::new(&self.connection, self.session, self.last_number, &queue.name, list.clone());
            self.resting.insert(
                list.as_bytes().to_vec(),
                Place {
                    queue: queue.clone(),
                    step,
                    claim: Arc::new(claim),
                    is_changed: false,
                    is_muted: false,
                    misses: 0,
                    consumers,
                    turn: None,
                    wait: None,
                    cut_off: None,
                    has_waited: false,
                    not_before: Instant::now(),
                    pauses: Backoff::new(PAUSES.0, PAUSES.1),
                },
            );
        }
    }

    fn wake(&mut self, places: Vec<Place>) {
        if !places.is_empty() {
            self.places.extend(places);
            self.places.sort_by_key(|place| (place.step, place.queue.number));
        }
    }

    /// Leaves the lists of these queues. Redis may fill their claims until the session has unsubscribed.
    pub(super) fn remove(&mut self, is_removed: impl Fn(&str) -> bool) {
        let resting =
            self.resting.extract_if(|_, place| is_removed(&place.queue.name)).map(|(_, place)| place);
        for place in self.places.extract_if(.., |place| is_removed(&place.queue.name)).chain(resting) {
            place.wait.inspect(AbortHandle::abort);
            self.ended.extend(place.has_waited.then_some(place.claim));
        }
    }

    /// Records notifications of Redis. Returns whether the session has to fetch. It has to for any notification that is
    /// not ignored, and after it has stopped waiting at a list whose notifications it ignored.
    pub(super) fn lists_changed(&mut self, lists: &HashSet<Vec<u8>>) -> bool {
        let woken = lists.iter().filter_map(|list| self.resting.remove(list)).collect();
        self.wake(woken);
        let (mut ignored, mut has_left_muted) = (0, false);
        for place in &mut self.places {
            let is_changed = lists.contains(place.claim.list.as_bytes());
            if is_changed && place.is_noisy() && place.wait.is_some() {
                (place.is_muted, place.turn) = (true, place.turn.map(|_| Instant::now()));
                ignored += 1;
            } else {
                place.is_changed |= is_changed;
            }
            let stays_in_line = place.wait.is_some() || (place.turn.is_some() && !self.is_denied);
            has_left_muted |= !stays_in_line && std::mem::take(&mut place.is_muted);
        }
        has_left_muted || ignored < lists.len()
    }

    /// Whether a notification was ignored since the last fetch, so that a wait with a dead socket may have claimed its
    /// message. Always false with `polling_interval`: such a session only finds out when the wait ends.
    pub(super) fn is_muted(&self) -> bool {
        self.connection.pulse.doze.is_none() && self.places.iter().any(|place| place.is_muted)
    }

    /// Records that a fetch has taken messages of a queue.
    pub(super) fn served(&mut self, queue: &ConsumedQueue) {
        for list in queue.lists.iter() {
            self.resting.get_mut(list.as_bytes()).into_iter().for_each(|place| place.misses = 0);
        }
        for place in self.places.iter_mut().filter(|place| place.queue.name == queue.name) {
            (place.is_changed, place.misses) = (false, 0);
            place.turn = place.turn.filter(|_| place.wait.is_some() || place.is_crowded());
        }
    }

    /// Records that a fetch has left a queue empty.
    pub(super) fn emptied(&mut self, queue: &ConsumedQueue) {
        let steps = self.connection.client.keys.options.priority_steps.len();
        let changed: Vec<_> = self
            .places
            .iter_mut()
            .filter(|place| place.is_changed && place.queue.name == queue.name)
            .collect();
        // An hourly cleanup touches all lists of a queue at once. Those notifications are no misses.
        let is_sweep = steps > 1 && changed.len() == steps;
        for place in changed {
            (place.is_changed, place.misses) = (false, place.misses + usize::from(!is_sweep));
            if !is_sweep && place.is_starved() {
                place.turn = Some(Instant::now());
            }
        }
    }

    /// Starts waits at the lists where the session has a turn, or with `everywhere` at all lists, as sockets allow.
    pub(super) async fn join(
        &mut self,
        everywhere: bool,
        has_room: impl Fn(&ConsumedQueue) -> bool,
    ) -> Result<(), Error> {
        self.is_everywhere = everywhere;
        if everywhere {
            let all = self.resting.drain().map(|(_, place)| place).collect();
            self.wake(all);
        }
        let now = Instant::now();
        self.spare_sockets.retain(|(_, since)| now < *since + SPARE_TIME);
        let may_doze = self.connection.pulse.doze.is_some();
        // A worker that may doze gets an extra socket for each noisy list, or each notification would cost a fetch.
        let noisy = self.places.iter().filter(|place| may_doze && place.turn.is_some() && place.is_noisy());
        let turns = MAX_WAITS_DOZING.min(MAX_WAITS + noisy.count());
        self.limit_turns(turns, now);
        let most = if may_doze { MAX_WAITS_DOZING } else { MAX_WAITS_EVERYWHERE };
        let (waits, limit) = (self.waits(), if everywhere { most } else { turns });
        let free = if self.is_denied { 0 } else { limit.saturating_sub(waits) };
        let is_due = |place: &&mut Place| {
            let may_wait = everywhere || place.turn.is_some();
            may_wait && place.wait.is_none() && place.not_before <= now && has_room(&place.queue)
        };
        let due: Vec<_> = self.places.iter_mut().filter(is_due).take(free).collect();
        let longest =
            if may_doze && self.connection.client.has_keepalive() { MAX_TIME_DOZING } else { MAX_TIME };
        let time = (TIME_PER_WAIT * (waits + due.len()) as u32).min(longest);
        for place in due {
            let (connection, claim) = (self.connection.clone(), place.claim.clone());
            let client = &connection.client;
            // A wait moves its message to the temporary list `handover`. If the ACL forbids that key, Redis would
            // refuse each script that releases the claim.
            if !place.has_waited
                && !client.may_use(&claim.handover).await.map_err(|failed| client.error(&failed))?
            {
                self.deny(&format!("the user may not use the key {:?}", claim.handover));
                break;
            }
            let socket = self.spare_sockets.pop().map(|(socket, _)| socket);
            place.wait = Some(self.waits.spawn(async move { claim.wait(&connection, socket, time).await }));
            place.has_waited = true;
        }
        Ok(())
    }

    /// Gives up the turns for which there is no socket: those of quiet lists, else the newest.
    fn limit_turns(&mut self, most: usize, now: Instant) {
        let mut turns: Vec<_> = self.places.iter_mut().filter(|place| place.turn.is_some()).collect();
        turns.sort_by_key(|place| place.turn);
        while turns.len() > most {
            let quiet = if turns[0].is_noisy() { QUIET_IF_NOISY } else { QUIET };
            let is_quiet = turns[0].turn.is_some_and(|since| since + quiet <= now);
            let place = turns.remove(if is_quiet { 0 } else { turns.len() - 1 });
            place.turn = None;
            if let Some(wait) = place.wait.take() {
                wait.abort();
                place.cut_off = Some(now);
                self.ended.push(place.claim.clone());
            }
        }
    }

    pub(super) fn waits(&self) -> usize {
        self.places.iter().filter(|place| place.wait.is_some()).count()
    }

    /// The next wait that ends; `None` when there is none.
    pub(super) async fn next(&mut self) -> Option<Ended> {
        self.waits.join_next_with_id().await
    }

    /// Records the end of a wait. Returns its list if that may have a message for the session.
    pub(super) fn finish(&mut self, ended: Ended) -> Option<List> {
        let (id, turn) = ended.ok()?;
        let is_its = |place: &&mut Place| place.wait.as_ref().is_some_and(|wait| wait.id() == id);
        let place = self.places.iter_mut().find(is_its)?;
        let list = (place.queue.name.clone(), place.step);
        place.wait = None;
        let may_have_message = turn.as_ref().map_or(true, |turn| turn.has_message);
        self.ended.extend(may_have_message.then(|| place.claim.clone()));
        match turn {
            Ok(Turn { socket, has_message, consumers }) => {
                // A message uses up the turn, unless the session is still starved or in a crowd.
                place.turn = place.turn.filter(|_| !has_message || place.is_starved() || place.is_crowded());
                place.pauses.reset();
                place.consumers = if consumers > 0 { consumers } else { place.consumers };
                self.spare_sockets.extend(socket.map(|socket| (socket, Instant::now())));
            }
            Err(error) if is_denied(&error) || error.to_string().contains("unknown command") => {
                self.deny(&error.to_string());
            }
            Err(error) => {
                tracing::debug!("cannot wait for messages of {}, trying again: {error}", place.queue.name);
                place.cut_off = Some(Instant::now());
                place.not_before = Instant::now() + place.pauses.pause();
            }
        }
        may_have_message.then_some(list)
    }

    /// Whether a claim has to be released even if there is nothing to fetch.
    pub(super) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// The claims that may hold a message. Running waits are included, so that no later message overtakes theirs.
    pub(super) fn claims(&self) -> Vec<&Claim> {
        let open = self.places.iter().filter(|place| place.wait.is_some() || place.cut_off.is_some());
        self.ended.iter().chain(open.map(|place| &place.claim)).map(Arc::as_ref).collect()
    }

    /// Records that a script has released all claims.
    pub(super) fn released(&mut self) {
        self.ended.clear();
        for place in &mut self.places {
            place.is_muted = false;
            place.cut_off.take_if(|since| since.elapsed() > CLOSING_TIME);
        }
        let resting = self.places.extract_if(.., |place| !self.is_everywhere && place.may_rest());
        self.resting.extend(resting.map(|place| (place.claim.list.as_bytes().to_vec(), place)));
    }

    fn deny(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.is_denied, true) {
            tracing::warn!(
                "{} refuses BRPOPLPUSH, so idle workers of Celery get tasks before this one ({reason})",
                self.connection.client.display_url
            );
        }
    }
}
