//! Results in an SQLite file, for the processes of one machine.
//!
//! ```text
//!  SqliteStore ── Request ──▶ Database (a thread) ──▶ the file ◀── other processes
//!   │ wait                        │ polls for new results while somebody waits
//!   └─────────▶ Waiters ◀─────────┘
//! ```

mod chords;
mod database;
mod schema;

use std::sync::Arc;
use std::sync::mpsc;

use async_trait::async_trait;
use celeriac_broker::BrokerUrl;
use celeriac_protocol::TaskMeta;
use tokio::sync::oneshot;

use self::chords::{Answer, Operation};
use self::database::{Database, Reply, Request, Write};
use crate::chord::{ANONYMOUS, Claim};
use crate::waiters::{Notice, Waiters};
use crate::{ChordHeader, ChordPart, Error, ReplyTo, ResultStore, Settings};

/// Results and chords in an SQLite file.
///
/// A single thread accesses the file. It writes concurrent results in one transaction, and looks for the
/// results of other processes only while somebody waits. The file is in WAL mode: results survive the end of
/// any process, but a power failure may delete the last ones, unless the URL contains `?synchronous=full`.
pub struct SqliteStore {
    settings: Settings,
    display_url: String,
    requests: mpsc::Sender<Request>,
    waiters: Arc<Waiters>,
}

impl SqliteStore {
    /// Opens the file of a URL, and creates it if it does not exist: `sqlite:file`, `sqlite:///relative`,
    /// `sqlite:////absolute`.
    ///
    /// # Errors
    /// [`Error::Url`] when the URL contains no file, [`Error::Unavailable`] when the file cannot be opened.
    pub fn open(url: &BrokerUrl, settings: Settings) -> Result<Self, Error> {
        if url.path.is_empty() || url.path == ":memory:" {
            let reason = "it names no file; use sqlite:results.db, or memory:// instead".to_owned();
            return Err(Error::Url { url: url.to_string(), reason });
        }
        let synchronous = if url.parameter("synchronous") == Some("full") { "FULL" } else { "NORMAL" };
        let unavailable = |error: &dyn ToString| {
            Error::unavailable(url.to_string(), format!("{}: {}", url.path, error.to_string()))
        };
        let connection = schema::open(url.path.as_ref(), synchronous).map_err(|error| unavailable(&error))?;
        let waiters = Waiters::new();
        let (requests, receiver) = mpsc::channel();
        let database = Database::new(connection, Arc::clone(&waiters));
        std::thread::Builder::new()
            .name("celeriac-results".to_owned())
            .spawn(move || database.run(&receiver))
            .map_err(|error| unavailable(&error))?;
        Ok(SqliteStore { settings, display_url: url.to_string(), requests, waiters })
    }

    /// Has the thread run an operation on a chord. The answer says whether the caller has the *claim*, a lease on
    /// calling the body. Each operation renews the chord's expiry time, and a finished chord gets a time of its own.
    async fn chord(&self, group: &str, operation: Operation) -> Result<Answer, Error> {
        let expires = if matches!(operation, Operation::Finish) {
            Some(self.settings.chord_done_expires())
        } else {
            self.settings.expires()
        };
        let write = Write::Chord { group: group.to_owned(), operation, expires };
        self.request(|reply| Request::Write(write, reply)).await
    }

    async fn request<T>(&self, request: impl FnOnce(Reply<T>) -> Request) -> Result<T, Error> {
        let (sender, reply) = oneshot::channel();
        let closed = || Error::closed(&self.display_url);
        self.requests.send(request(sender)).map_err(|_| closed())?;
        reply.await.map_err(|_| closed())?.map_err(|reason| Error::unavailable(&self.display_url, reason))
    }
}

#[async_trait]
impl ResultStore for SqliteStore {
    fn name(&self) -> &'static str {
        "sqlite"
    }

    fn display_url(&self) -> String {
        self.display_url.clone()
    }

    async fn store(&self, meta: &TaskMeta, _reply_to: Option<&ReplyTo>) -> Result<(), Error> {
        let write = Write::Store {
            id: meta.id.clone(),
            state: meta.state.name().to_owned(),
            meta: self.settings.encode(meta)?,
            expires: self.settings.expires(),
        };
        self.request(|reply| Request::Write(write, reply)).await.map(drop)
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        match self.request(|reply| Request::Read(id.to_owned(), reply)).await? {
            Some(data) => self.settings.decode(id, data),
            None => Ok(TaskMeta::pending(id)),
        }
    }

    async fn wait(&self, id: &str) -> Result<TaskMeta, Error> {
        self.waiters.watch(id).ready(self).await
    }

    async fn forget(&self, id: &str) -> Result<(), Error> {
        self.request(|reply| Request::Write(Write::Forget { id: id.to_owned() }, reply)).await.map(drop)
    }

    async fn chord_part(&self, part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        self.claim_chord(part, ANONYMOUS).await
    }

    async fn claim_chord(&self, part: &ChordPart<'_>, claimant: &str) -> Result<Option<ChordHeader>, Error> {
        let (mut again, meta) = (part.again, self.settings.encode(&part.meta())?);
        let count = || {
            let (id, claimant) = (part.id.to_owned(), claimant.to_owned());
            // The first attempt counts the part, so all later ones say that it may be counted already.
            let again = std::mem::replace(&mut again, true);
            self.chord(
                part.group,
                Operation::Count { position: part.position(), id, meta: meta.clone(), again, claimant },
            )
        };
        let Some(parts) = Claim::wait(count).await? else { return Ok(None) };
        let settings = self.settings.for_parts();
        let parts = parts.into_iter().map(|meta| settings.decode(part.group, meta));
        Ok(Some(ChordHeader { parts: parts.collect::<Result<_, _>>()?, saved: None }))
    }

    async fn renew_chord_claim(&self, group: &str, claimant: &str) -> Result<bool, Error> {
        let renew = || self.chord(group, Operation::Renew { claimant: claimant.to_owned() });
        Ok(Claim::wait(renew).await?.is_some())
    }

    async fn set_chord_size(&self, group: &str, size: usize) -> Result<(), Error> {
        self.chord(group, Operation::SetSize(i64::try_from(size).unwrap_or(i64::MAX))).await.map(drop)
    }

    async fn chord_done(&self, group: &str) -> Result<(), Error> {
        self.chord(group, Operation::Finish).await.map(drop)
    }

    async fn close(&self) {
        let _: Result<(), Error> = self.request(Request::Close).await;
        self.waiters.notify_all(&Notice::Failed(Error::closed(&self.display_url)));
    }
}
