use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::{State, TaskMeta, Value};

use crate::{ChordHeader, ChordPart, Error, ReplyTo, Report, TaskStatus};

/// The delays between two attempts of [`ResultStore::wait`], unless a store has its own way to wait.
const FIRST_POLL_DELAY: Duration = Duration::from_millis(10);
const MAX_POLL_DELAY: Duration = Duration::from_millis(500);

/// A store for the states and results of tasks. Workers write to it, and callers read from it.
///
/// # How to add a store
///
/// 1. **Write it.** Copy `crates/results/src/stores/example.rs` to `NAME.rs`. It is a short, complete store with its
///    tests.
/// 2. **List it** in `crates/results/src/stores.rs`: a `mod` and a `pub use` line, and an entry with its
///    URLs. The crate exports what that file exports.
/// 3. **Test it**: `cargo test -p celeriac-results --lib NAME`.
/// 4. If it needs further crates, give it a **feature** in `crates/results/Cargo.toml`, and one in
///    `crates/celeriac/Cargo.toml` that enables it. `sqlite` shows how.
///
/// Then describe it for users in `docs/reference/results.md`.
///
/// A program can also bring its own store, without any change to celeriac: it calls
/// [`register`](crate::register).
///
/// # What a store must do
///
/// - **Encode and decode results with [`Settings`](crate::Settings)**. Then Python can read them, and all
///   serializers and limits work.
/// - **Ask [`can_replace`]** before a state replaces another one. Both steps must be atomic, because several
///   workers may store states of one task.
/// - **Return [`TaskMeta::pending`]** for unknown, forgotten and expired tasks.
/// - **Delete results** after [`Settings::expires`](method@crate::Settings::expires).
/// - **Return [`Error::Unavailable`]** only if another attempt may succeed: workers then retry for as long as
///   it takes. That includes what an operator can mend, such as a full disk or missing rights.
/// - **Accept concurrent calls.** A caller may wait for thousands of results at once.
///
/// # The conformance suite
///
/// All stores pass the same tests. They open two handles of the store, like a worker and a caller:
///
/// | tests | what they check |
/// |---|---|
/// | `conformance/states.rs` | which states replace others, expiry, [`forget`](Self::forget), [`close`](Self::close) |
/// | `conformance/content.rs` | all types of values, exceptions, large results, unusual ids, all serializers |
/// | `conformance/waiting.rs` | no waiting caller misses its result or gets another one, even among thousands |
/// | `conformance/chords.rs` | each part counts once, and one worker gets all parts; or [`Error::Unsupported`] |
#[async_trait]
pub trait ResultStore: Send + Sync {
    /// The store's name, for example `redis`.
    fn name(&self) -> &'static str;

    /// The store's URL without its password, for logs and errors.
    fn display_url(&self) -> String {
        format!("{}://", self.name())
    }

    /// Identifies its database if that can be a broker's too. A worker of that broker then commits all that a task
    /// leaves behind at once. Only celeriac's own store for PostgreSQL has one.
    fn database(&self) -> Option<&str> {
        None
    }

    /// Stores a state if it [can replace](can_replace) the current one, and wakes the callers that wait for
    /// it.
    ///
    /// # Errors
    /// [`Error::Encode`], [`Error::Unavailable`].
    async fn store(&self, meta: &TaskMeta, reply_to: Option<&ReplyTo>) -> Result<(), Error>;

    /// Like [`store`](Self::store), but for workers, which retry by themselves. `report` adds facts that some stores
    /// need, such as the task's headers for the columns of django-celery-results.
    #[doc(hidden)]
    fn report<'a>(
        &'a self,
        meta: &'a TaskMeta,
        report: Report<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        self.store(meta, Some(report.reply_to))
    }

    /// Prepares for the result of a call that is about to be sent. Stores that receive replies need this, so
    /// that they miss none.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    async fn expect(&self, _id: &str) -> Result<(), Error> {
        Ok(())
    }

    /// The current state of a task. A task that the store does not know is pending.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Invalid`].
    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error>;

    /// Like [`fetch`](Self::fetch), for `celery.chord_unlock`, which only passes the result on to a chord's body.
    /// Values that Rust cannot represent stay JSON text instead of causing an error.
    #[doc(hidden)]
    async fn fetch_part(&self, id: &str) -> Result<TaskMeta, Error> {
        self.fetch(id).await
    }

    /// What has become of a task. The default derives it from the stored state, so a task without one is
    /// [`Unknown`](TaskStatus::Unknown) even while it waits or runs.
    ///
    /// # Errors
    /// Those of [`fetch`](Self::fetch).
    async fn status(&self, id: &str) -> Result<TaskStatus, Error> {
        Ok(TaskStatus::from(&self.fetch(id).await?.state))
    }

    /// Waits until a task has a final state. Dropping the future stops waiting.
    ///
    /// By default this calls [`fetch`](Self::fetch) again and again, up to twice a second. A store that can
    /// notify its callers should do so instead.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when the store cannot be reached or is closed, [`Error::Invalid`].
    async fn wait(&self, id: &str) -> Result<TaskMeta, Error> {
        let mut delay = FIRST_POLL_DELAY;
        loop {
            let meta = self.fetch(id).await?;
            if meta.state.is_ready() {
                return Ok(meta);
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(MAX_POLL_DELAY);
        }
    }

    /// Deletes the result of a task.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    async fn forget(&self, id: &str) -> Result<(), Error>;

    /// Counts a part of a chord that has ended. Returns all parts to the worker that counts the last one; it
    /// then calls the chord's body. Until [`chord_done`](Self::chord_done), a part may be counted again, and
    /// still counts once.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the store cannot count chords, [`Error::Encode`],
    /// [`Error::Unavailable`], [`Error::Invalid`] when the counted parts cannot be read.
    async fn chord_part(&self, _part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        Err(Error::Unsupported { store: self.name(), what: "count the parts of a chord" })
    }

    /// Counts a part like [`chord_part`](Self::chord_part). Once all parts are counted, `claimant` gets the *claim*: a
    /// lease on calling the body, for [`CHORD_CLAIM`](crate::CHORD_CLAIM). While another claimant has it, this waits.
    ///
    /// The default has no claims, so a part that is redelivered while the body is being sent sends the body again.
    ///
    /// # Errors
    /// Those of `chord_part`.
    async fn claim_chord(&self, part: &ChordPart<'_>, _claimant: &str) -> Result<Option<ChordHeader>, Error> {
        self.chord_part(part).await
    }

    /// Extends a claim of [`claim_chord`](Self::claim_chord), or takes it again after it has expired. While another
    /// claimant has it, this waits. Returns false if the body was called.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    async fn renew_chord_claim(&self, _group: &str, _claimant: &str) -> Result<bool, Error> {
        Ok(true)
    }

    /// The header of a chord: its counted parts, and those of `uncounted` whose ids are not among them, in their order.
    /// It counts nothing. A worker needs it to commit the last part together with the body, so only a store with a
    /// [`database`](Self::database) implements it.
    ///
    /// # Errors
    /// [`Error::Unsupported`], [`Error::Unavailable`], [`Error::Invalid`].
    async fn chord_header(&self, _group: &str, _uncounted: &[ChordPart<'_>]) -> Result<ChordHeader, Error> {
        Err(Error::Unsupported { store: self.name(), what: "read the parts of a chord" })
    }

    /// Sets the number of a chord's parts, before the last of them is sent.
    ///
    /// # Errors
    /// [`Error::Unsupported`], [`Error::Unavailable`].
    async fn set_chord_size(&self, _group: &str, _size: usize) -> Result<(), Error> {
        Err(Error::Unsupported { store: self.name(), what: "count the parts of a chord" })
    }

    /// Whether a chord starts with [`set_chord_members`](Self::set_chord_members) instead of
    /// [`set_chord_size`](Self::set_chord_size).
    #[doc(hidden)]
    fn needs_chord_members(&self) -> bool {
        false
    }

    /// Starts a chord before its header is sent. `ids` has the last task of each member of the header, which may be a
    /// chain. Returns false if Python's workers count no parts here, so `celery.chord_unlock` must call the body.
    ///
    /// # Errors
    /// [`Error::Unsupported`], [`Error::Unavailable`].
    #[doc(hidden)]
    async fn set_chord_members(&self, group: &str, ids: &[String]) -> Result<bool, Error> {
        self.set_chord_size(group, ids.len()).await.map(|()| true)
    }

    /// Deletes the counted parts of a chord after its body was called.
    ///
    /// # Errors
    /// [`Error::Unsupported`], [`Error::Unavailable`].
    async fn chord_done(&self, _group: &str) -> Result<(), Error> {
        Err(Error::Unsupported { store: self.name(), what: "count the parts of a chord" })
    }

    /// Saves which results belong to a group, in the format of [`Saved`](crate::Saved).
    ///
    /// # Errors
    /// [`Error::Unsupported`], [`Error::Encode`], [`Error::Unavailable`].
    async fn save_group(&self, _id: &str, _results: &Value) -> Result<(), Error> {
        Err(Error::Unsupported { store: self.name(), what: "keep groups" })
    }

    /// The results of a group that was saved.
    ///
    /// # Errors
    /// [`Error::Unsupported`], [`Error::Unavailable`], [`Error::Invalid`].
    async fn restore_group(&self, _id: &str) -> Result<Option<Value>, Error> {
        Err(Error::Unsupported { store: self.name(), what: "keep groups" })
    }

    /// The queue for replies, if the store receives results as messages. Callers write it into `reply_to` of
    /// their task messages.
    fn reply_to(&self) -> Option<String> {
        None
    }

    /// Closes connections. Callers that still wait get an error; the default does nothing. It may be
    /// called several times.
    async fn close(&self) {}
}

/// Whether a new state of a task may replace the stored one (`celery/backends/base.py`, `_store_result`):
///
/// - A success is never replaced.
/// - A retry replaces no final state. Its message is sent before its state is stored, so another worker may
///   have ended the task by then.
pub fn can_replace(stored: &State, new: &State) -> bool {
    *stored != State::Success && (*new != State::Retry || !stored.is_ready())
}
