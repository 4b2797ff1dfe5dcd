//! The Tokio task of a session: a loop that waits for a command, a notification or a timer, and then settles and
//! fetches.

use celeriac_broker::Error;
use tokio::sync::mpsc;

use super::command::{Command, Reply};
use super::consumer::Consumer;
use super::held::MAX_FETCH;
use crate::signals::EndReason;

enum End {
    /// An orderly close. The session's handle may wait for the reply, and a closing connection for the sender's drop.
    Closed(Option<Reply>, Option<mpsc::Sender<()>>),
    Lost(Error),
}

/// Runs until the session is closed or lost.
pub(super) async fn run(mut consumer: Consumer, mut commands: mpsc::UnboundedReceiver<Command>) {
    let end = loop {
        if let Err(end) = step(&mut consumer, &mut commands).await {
            break end;
        }
    };
    match end {
        End::Closed(reply, closing) => {
            settle_remaining(&mut consumer, &mut commands);
            consumer.close().await;
            // The inbox ends before anybody learns that the session is closed.
            drop(consumer);
            drop(closing);
            if let Some(reply) = reply {
                let _ = reply.send(Ok(()));
            }
        }
        End::Lost(error) => consumer.lose(error),
    }
}

/// Waits for something to do, and does all that there is.
async fn step(consumer: &mut Consumer, commands: &mut mpsc::UnboundedReceiver<Command>) -> Result<(), End> {
    // The session is *in line* while it has a blocking pop on each of its lists, as Celery's idle workers do.
    let (renews, can_fetch, is_in_line) =
        (consumer.renews_leases(), consumer.can_fetch(), consumer.is_in_line());
    // A poll asks whether the lists have messages. That is needless while a fetch is due and only waits for room. If
    // Redis has refused the fetch, the poll times its retry, also for a blocking pop that has ended.
    let may_find_news = !consumer.polling.is_due || consumer.polling.is_refused;
    let polls = may_find_news && (consumer.queues.has_lists || consumer.line.has_ended());
    tokio::select! {
        biased;
        // Comes first: however busy the session is, no lease may expire.
        () = consumer.renewal.due(), if renews => consumer.renew_leases().await.map_err(End::Lost)?,
        // A blocking pop (`line.rs`) has ended. That is urgent, since its message is hidden from all other workers.
        Some(ended) = consumer.line.next() => consumer.finish_wait(ended),
        () = consumer.signals.notified() => {}
        command = commands.recv() => execute(consumer, command).await?,
        // The transfer of a large message over its own socket has ended.
        Some(attempt) = consumer.large.next(), if !consumer.large.is_empty() => {
            consumer.finish_fetch(attempt).await.map_err(End::Lost)?;
        }
        () = std::future::ready(()), if can_fetch => {}
        // Countdowns that were set aside, to reach the tasks behind them, are to return to their queue.
        () = consumer.passed.due(), if !consumer.passed.is_empty() => {}
        () = consumer.polling.interval_elapsed(is_in_line), if polls => consumer.poll().await.map_err(End::Lost)?,
    }
    // Commands that came meanwhile go with the same script.
    for _ in 0..MAX_FETCH {
        match commands.try_recv() {
            Ok(command) => execute(consumer, Some(command)).await?,
            Err(_) => break,
        }
    }
    consumer.read_notifications();
    match consumer.signals.take_end() {
        Some(EndReason::Lost(error)) => return Err(End::Lost(error)),
        Some(EndReason::Closing(closing)) => return Err(End::Closed(None, Some(closing))),
        None => {}
    }
    consumer.work().await.map_err(End::Lost)?;
    let Consumer { passed, queues, held, polling, .. } = consumer;
    passed.advance(queues, held, polling).await.map_err(End::Lost)?;
    // Delivers fan-out messages, and starts blocking pops if there is nothing to fetch.
    consumer.deliver_buffered();
    consumer.join_line().await.map_err(End::Lost)
}

/// Carries out a command (`command.rs` explains each); `None` when the handle of the session was dropped.
async fn execute(consumer: &mut Consumer, command: Option<Command>) -> Result<(), End> {
    match command.ok_or(End::Closed(None, None))? {
        Command::Subscribe(subscription, reply) => answer(reply, consumer.subscribe(&subscription).await)?,
        Command::Unsubscribe(queue, reply) => answer(reply, consumer.unsubscribe(&queue).await)?,
        Command::SetPrefetch(prefetch, reply) => {
            consumer.set_prefetch(prefetch);
            answer(reply, Ok(()))?;
        }
        Command::Exempt(changes, reply) => {
            consumer.exempt(changes);
            answer(reply, Ok(()))?;
        }
        Command::PassCountdowns => consumer.passed.is_enabled = true,
        Command::StandBack(is_on) => consumer.stand_back(is_on),
        Command::Settle(settlements, reply) => consumer.settle(&settlements, reply),
        Command::KeepFresh(tag, header) => consumer.keep_fresh(tag, header),
        Command::Close(reply) => return Err(End::Closed(Some(reply), None)),
    }
    Ok(())
}

/// Answers the caller of a command. A lost connection also ends the session.
fn answer(reply: Reply, outcome: Result<(), Error>) -> Result<(), End> {
    let _ = reply.send(outcome.clone());
    match outcome {
        Err(error @ Error::Lost(_)) => Err(End::Lost(error)),
        _ => Ok(()),
    }
}

/// Settles what callers have settled before the session ended; otherwise these messages would be delivered again.
/// Other commands, and later ones, fail because the session is closed.
fn settle_remaining(consumer: &mut Consumer, commands: &mut mpsc::UnboundedReceiver<Command>) {
    commands.close();
    while let Ok(command) = commands.try_recv() {
        if let Command::Settle(settlements, reply) = command {
            consumer.settle(&settlements, reply);
        }
    }
}
