//! Loops with a cursor.

use std::sync::Arc;
use std::{fmt, vec};

use celeriac_protocol::{Value, from_value, repr, to_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::checkpoints::{CheckpointError, Checkpoints, misuse};

/// The items of [`Task::each`](crate::Task::each).
#[must_use = "it fetches nothing unless `next` is awaited"]
pub struct Each<'a, T, S, F> {
    checkpoints: Result<&'a Checkpoints, CheckpointError>,
    name: String,
    source: S,
    key: F,
    page: vec::IntoIter<T>,
    /// The key of the last item, or null.
    last: Value,
    is_within_item: bool,
    /// `None` after its end.
    open: Option<Arc<()>>,
}

impl<'a, T, S, F> Each<'a, T, S, F> {
    pub(crate) fn new(
        checkpoints: Result<&'a Checkpoints, CheckpointError>,
        name: &str,
        source: S,
        key: F,
    ) -> Self {
        let (checkpoints, (last, open)) = match checkpoints.clone().and_then(|all| all.begin_loop(name)) {
            Ok(begun) => (checkpoints, begun),
            Err(error) => (Err(error), (Value::Null, None)),
        };
        let (name, page) = (name.to_owned(), vec::IntoIter::default());
        Each { checkpoints, name, source, key, page, last, is_within_item: false, open }
    }

    /// Counts the last item as finished, and returns the next one. The inner error is that of the source.
    ///
    /// # Errors
    /// When the task has to stop, its name is taken, or a key cannot be stored or comes twice.
    pub async fn next<K, E, Page>(&mut self) -> Result<Result<Option<T>, E>, CheckpointError>
    where
        K: Serialize + DeserializeOwned,
        S: FnMut(Option<K>) -> Page,
        Page: Future<Output = Result<Vec<T>, E>>,
        F: Fn(&T) -> K,
    {
        let (checkpoints, name) = (self.checkpoints.clone()?, &*self.name);
        if self.open.is_none() {
            return Ok(Ok(None));
        }
        if std::mem::take(&mut self.is_within_item) {
            checkpoints.change(true, |record| {
                record.cursors.insert(name.to_owned(), self.last.clone());
                name.clone_into(record.step.get_or_insert_default());
            });
        }
        checkpoints.checkpoint(false).await?;
        if self.page.len() == 0 {
            checkpoints.check_size(name, &self.last)?;
            let after = from_value(self.last.clone()).map_err(|error| misuse(name, error))?;
            match (self.source)(after).await {
                Ok(page) => self.page = page.into_iter(),
                Err(error) => return Ok(Err(error)),
            }
            // Before its first item, because a source that ignores its argument would repeat them all.
            let mut last = self.last.clone();
            for item in self.page.as_slice() {
                let key = to_value(&(self.key)(item)).map_err(|error| misuse(name, error))?;
                if key.is_null() || key == last || key == self.last {
                    self.page = vec::IntoIter::default();
                    let rule = "keys must be unique, and the source must return only the items after its argument, ordered by key";
                    return Err(misuse(
                        name,
                        format!("the key {} comes twice or is none; {rule}", repr::value(&key)),
                    ));
                }
                last = key;
            }
        }
        let Some(item) = self.page.next() else {
            self.open = None;
            checkpoints.change(false, |record| drop(record.loops.insert(name.to_owned(), true)));
            return checkpoints.checkpoint(true).await.map(|()| Ok(None));
        };
        self.last = to_value(&(self.key)(&item)).map_err(|error| misuse(name, error))?;
        self.is_within_item = true;
        Ok(Ok(Some(item)))
    }
}

impl<T, S, F> fmt::Debug for Each<'_, T, S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Each").field("name", &self.name).field("last", &self.last).finish_non_exhaustive()
    }
}
