//! The two kinds of loops of a resumable task, and the item through which they nest. A loop fetches from its *source*,
//! a function of the app. It stores a *cursor*, where a later run continues: the last finished key, or the next page's
//! token. A `Level` is where the loop is nested: in the task itself, or in an item of an outer loop.

use std::{fmt, vec};

use celeriac_protocol::{Value, repr, to_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checkpoints::{CheckpointError, misuse};
use super::key_order::KeyOrder;
use super::level::Level;
use super::loop_state::LoopState;
use super::position::Position;

/// The items of [`Task::each`](crate::Task::each).
#[must_use = "it fetches nothing unless `next` is awaited"]
pub struct Each<'a, T, S, F> {
    position: Position<'a>,
    source: S,
    key: F,
    page: vec::IntoIter<T>,
    keys: vec::IntoIter<Value>,
    order: KeyOrder,
}

impl<'a, T, S, F> Each<'a, T, S, F> {
    pub(crate) fn new(level: Result<Level<'a>, CheckpointError>, name: &str, source: S, key: F) -> Self {
        let (page, keys, order) = Default::default();
        Each { position: Position::new(level, name, None), source, key, page, keys, order }
    }

    /// Counts the last item as finished, and returns the next one. The inner error is that of the source.
    ///
    /// # Errors
    /// When the task has to stop, its name is taken, a key comes twice, or a key or a state cannot be stored.
    pub async fn next<K, E, Page>(&mut self) -> Result<Result<Option<T>, E>, CheckpointError>
    where
        K: Serialize + DeserializeOwned,
        S: FnMut(Option<K>) -> Page,
        Page: Future<Output = Result<Vec<T>, E>>,
        F: Fn(&T) -> K,
    {
        let Some(level) = self.position.advance::<K>().await? else { return Ok(Ok(None)) };
        if self.page.len() == 0 {
            let after = self.position.argument(level)?;
            let page = match (self.source)(after).await {
                Ok(page) => page,
                Err(error) => return Ok(Err(error)),
            };
            let keys: Result<Vec<_>, _> = page.iter().map(|item| to_value(&(self.key)(item))).collect();
            let keys = keys.map_err(|error| misuse(&self.position.name, error))?;
            // The page is checked before its first item runs, because a source that ignores its argument would repeat
            // them all.
            self.check(level, &keys)?;
            (self.page, self.keys) = (page.into_iter(), keys.into_iter());
        }
        match self.keys.next() {
            Some(key) => self.position.enter(level, /* item */ key.clone(), /* cursor */ key),
            None => self.position.finish(level).await?,
        }
        Ok(Ok(self.page.next()))
    }

    /// Gives the loop a small value that is stored with its cursor, as of the end of the last finished item.
    ///
    /// # Errors
    /// When the loop has a state already, or `next` has been awaited.
    pub fn state<V>(&mut self, first: V) -> Result<LoopState<V>, CheckpointError>
    where
        V: Serialize + DeserializeOwned + Send + 'static,
    {
        self.position.add_state(first)
    }

    /// For steps and loops inside the current item: `shops.item().each("orders", …)`.
    pub fn item(&self) -> LoopItem<'_> {
        LoopItem(&self.position)
    }

    /// Refuses a page with a key that is null or comes twice. If a key returns from an unordered page, items may have
    /// been skipped, so the cursor is discarded too.
    fn check(&mut self, level: Level<'_>, keys: &[Value]) -> Result<(), CheckpointError> {
        let Position { name, cursor, .. } = &self.position;
        let refuse = |key| {
            let rule = "keys must be unique, and the source must return only the items after its argument, ordered by key";
            misuse(name, format!("the key {} comes twice or is none; {rule}", repr::value(key)))
        };
        if let Some(error) = self.order.repeated(name, keys, &level.checkpoints.warnings).map(refuse) {
            return Err(self.position.discard(level, error));
        }
        let mut pairs = std::iter::once(cursor).chain(keys).zip(keys);
        match pairs.find(|&(last, key)| key.is_null() || key == last || key == cursor) {
            Some((_, key)) => Err(refuse(key)),
            None => Ok(()),
        }
    }
}

impl<T, S, F> fmt::Debug for Each<'_, T, S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.position.describe("Each", f)
    }
}

/// The pages of [`Task::pages`](crate::Task::pages).
#[must_use = "it fetches nothing unless `next` is awaited"]
pub struct Pages<'a, S, F> {
    position: Position<'a>,
    source: S,
    token: F,
}

impl<'a, S, F> Pages<'a, S, F> {
    pub(crate) fn new(level: Result<Level<'a>, CheckpointError>, name: &str, source: S, token: F) -> Self {
        Pages { position: Position::new(level, name, /* kind of cursor */ Some("token")), source, token }
    }

    /// Counts the last page as finished, and returns the next one. The inner error is that of the source.
    ///
    /// # Errors
    /// When the task has to stop, its name is taken, a page leads to itself, or a token or a state cannot be stored.
    pub async fn next<P, K, E, Fetch>(&mut self) -> Result<Result<Option<P>, E>, CheckpointError>
    where
        K: Serialize + DeserializeOwned,
        S: FnMut(Option<K>) -> Fetch,
        Fetch: Future<Output = Result<P, E>>,
        F: Fn(&P) -> Option<K>,
    {
        let Some(level) = self.position.advance::<K>().await? else { return Ok(Ok(None)) };
        let Position { name, cursor, .. } = &self.position;
        let token = self.position.argument(level)?;
        let own = to_value(&token).map_err(|error| misuse(name, error))?;
        let page = match (self.source)(token).await {
            Ok(page) => page,
            Err(error) => return Ok(Err(error)),
        };
        let following = match to_value(&(self.token)(&page)).map_err(|error| misuse(name, error))? {
            // An empty token ends the loop. Lists count too, because serde makes a list of a `Vec<u8>`.
            empty @ (Value::String(_) | Value::Bytes(_) | Value::List(_)) if !empty.is_true() => Value::Null,
            token => token,
        };
        if following == own && !own.is_null() {
            let rule =
                "the source must return the page of its argument, and the last page has the token None";
            return Err(misuse(name, format!("the token {} comes twice; {rule}", repr::value(cursor))));
        }
        // A page is identified by the token that fetched it, since a service may give another next token at each
        // request.
        self.position.enter(level, own, following);
        Ok(Ok(Some(page)))
    }

    /// Like [`Each::state`](crate::Each::state).
    ///
    /// # Errors
    /// When the loop has a state already, or `next` has been awaited.
    pub fn state<V>(&mut self, first: V) -> Result<LoopState<V>, CheckpointError>
    where
        V: Serialize + DeserializeOwned + Send + 'static,
    {
        self.position.add_state(first)
    }

    /// For steps and loops inside the current page.
    pub fn item(&self) -> LoopItem<'_> {
        LoopItem(&self.position)
    }
}

impl<S, F> fmt::Debug for Pages<'_, S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.position.describe("Pages", f)
    }
}

/// The current item of a loop. Its steps and loops have names of their own, and are forgotten when it is finished.
///
/// They borrow the loop, so it cannot go on beside them:
///
/// ```compile_fail,E0502
/// # async fn ids(_: Option<u64>) -> std::io::Result<Vec<u64>> { Ok(Vec::new()) }
/// # async fn example(task: celeriac_worker::Task) {
/// let mut shops = task.each("shops", ids, |id| *id);
/// let mut orders = shops.item().each("orders", ids, |id| *id);
/// let pair = (shops.next().await, orders.next().await);
/// # }
/// ```
#[derive(Clone, Copy)]
pub struct LoopItem<'a>(pub(super) &'a Position<'a>);

impl<'a> LoopItem<'a> {
    /// Like [`Task::step`](crate::Task::step), once for this item.
    ///
    /// # Errors
    /// Those of `Task::step`, and when the loop has no current item.
    pub async fn step<T: Serialize + DeserializeOwned, E>(
        self,
        name: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, CheckpointError> {
        self.0.inside()?.step(name, work).await
    }

    /// Like [`Task::each`](crate::Task::each), with a cursor for this item.
    pub fn each<T, K, E, S, Page, F>(self, name: &str, source: S, key: F) -> Each<'a, T, S, F>
    where
        S: FnMut(Option<K>) -> Page,
        Page: Future<Output = Result<Vec<T>, E>>,
        F: Fn(&T) -> K,
    {
        Each::new(self.0.inside(), name, source, key)
    }

    /// Like [`Task::pages`](crate::Task::pages), with a token for this item.
    pub fn pages<P, K, E, S, Fetch, F>(self, name: &str, source: S, token: F) -> Pages<'a, S, F>
    where
        S: FnMut(Option<K>) -> Fetch,
        Fetch: Future<Output = Result<P, E>>,
        F: Fn(&P) -> Option<K>,
    {
        Pages::new(self.0.inside(), name, source, token)
    }
}

impl fmt::Debug for LoopItem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.describe("LoopItem", f)
    }
}
