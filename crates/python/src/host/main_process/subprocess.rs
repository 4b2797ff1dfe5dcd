//! A helper process that runs the app's code for the messenger: its serializers, or retries of failed writes. It is
//! separate so that it answers while a task or a signal receiver blocks the main process.
//!
//! The main process forks it when it is first needed, and again after its end. It ends when its handle is dropped.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use celeriac_protocol::{EncodedBody, Value};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

use super::messages;
use crate::host::error::HostError;
use crate::host::link::Link;
use crate::host::marshal::Writer;
use crate::host::message::unexpected;
use crate::host::stream::{Receiver, Sender, split};

/// The most requests that wait. Further callers wait for room.
const WAITING: usize = 256;

type Answer = Result<Value, HostError>;

/// Sends requests to the process, and answers them in order.
pub(crate) struct Subprocess(mpsc::Sender<(Vec<u8>, oneshot::Sender<Answer>)>);

impl Subprocess {
    /// `role` is `serializer` or `writer`, the name of the module in `python/celeriac/main` that the process runs.
    pub(crate) fn new(link: Arc<Link>, role: &'static str) -> Self {
        Self::with(link, role, false)
    }

    /// The same, but it is forked at once.
    pub(crate) fn started(link: Arc<Link>, role: &'static str) -> Self {
        Self::with(link, role, true)
    }

    fn with(link: Arc<Link>, role: &'static str, forks_at_once: bool) -> Self {
        let (requests, mut waiting) = mpsc::channel::<(Vec<u8>, oneshot::Sender<Answer>)>(WAITING);
        // A task of its own, because a caller that gives up must not leave half a request on the socket.
        tokio::spawn(async move {
            let mut process = if forks_at_once { fork(&link, role).await.ok() } else { None };
            while let Some((request, reply)) = waiting.recv().await {
                if !reply.is_closed() {
                    let _ = reply.send(exchange(&link, role, &mut process, request).await);
                }
            }
        });
        Subprocess(requests)
    }

    /// Asks for a body in another serializer.
    pub(crate) async fn recode(&self, request: Writer) -> Result<EncodedBody, HostError> {
        let answer = self.ask(request).await?;
        messages::encoded(&answer).ok_or_else(|| unexpected(&answer))
    }

    /// [`HostError::Refused`] is an exception of the app's code.
    pub(crate) async fn ask(&self, request: Writer) -> Answer {
        let (reply, answer) = oneshot::channel();
        self.0.send((request.finish()?, reply)).await.map_err(|_| HostError::Gone)?;
        answer.await.map_err(|_| HostError::Gone)?
    }
}

/// Sends a request and reads its answer. It forks a process if there is none, or if the old one takes no request. After
/// a failure of the socket, `process` stays empty, so the next request forks again.
async fn exchange(
    link: &Link,
    role: &str,
    process: &mut Option<(Sender, Receiver)>,
    request: Vec<u8>,
) -> Answer {
    let mut running = process.take();
    if let Some((sender, _)) = &running
        && sender.send(&request, &[]).await.is_err()
    {
        running = None;
    }
    let (sender, mut receiver) = match running {
        Some(running) => running,
        None => {
            let (sender, receiver) = fork(link, role).await?;
            sender.send(&request, &[]).await?;
            (sender, receiver)
        }
    };
    // Frees the memory of a large request before an equally large answer arrives.
    drop(request);
    let answer = receiver.receive().await?;
    *process = Some((sender, receiver));
    match answer {
        // Python answers with a plain string only for an exception.
        Value::String(error) => Err(HostError::Refused(error)),
        answer => Ok(answer),
    }
}

async fn fork(link: &Link, role: &str) -> Result<(Sender, Receiver), HostError> {
    let (ours, theirs) = UnixStream::pair()?;
    let forked =
        link.request_with(|seq| messages::plain(role, seq), vec![OwnedFd::from(theirs.into_std()?)]).await;
    forked.map_err(std::io::Error::other)?;
    Ok(split(ours))
}
