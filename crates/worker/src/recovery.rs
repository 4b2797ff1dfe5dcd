//! Ends or recovers the tasks of workers that have died. `docs/internals/recovery.md` explains the design.
//!
//! ```text
//!  any worker                          the app's log                      the judge: one of the workers
//!  reporter ── records, heartbeats ──▶ (a queue) ───────────────────────▶ reader ──▶ judge ──▶ verdict
//!  asker ───── "may I start this?" ──▶                                      │
//!    ▲                                                                      │
//!    └───────────────────────────── answer ─────────────────────────────────┘
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | early, late | A task is acknowledged before its run, or after it. Only the log can end an early one whose worker dies. |
//! | young | An early task has run for less than 0.6 s. |
//! | gone | A worker's process is known to have ended. Otherwise, it is at most *silent*. |
//! | verdict | The judge fails an early task of a dead worker, or reports that its outcome is unknown. |
//! | mark | A token on the broker that a restart erases. |
//!
//! | entry of the log | written |
//! |---|---|
//! | starts | when early tasks start. It has their first records, which are transient, and usually a heartbeat. |
//! | record | when a task has run for 0.6 s, and again every 5 minutes and after a reconnect. That of an early task has its message. |
//! | heartbeat | every 2 s while a worker has records, and when a task ends, unless it is late and succeeds. It closes the records that it does not list. |
//! | blank | instead of the heartbeat for a task's end, beside many other records. It replaces that task's record. |
//! | question | before a redelivered late task starts. It is that task's record too. |
//! | return | when late tasks go back to their queues. Their redelivery is then no death. |
//! | tick | by the judge to itself, while a worker is overdue or a question is open |
//!
//! | a record's state | its worker is | an early task | a question about a late task |
//! |---|---|---|---|
//! | open | heard | runs | waits |
//! | open | gone, or silent | fails after `celeriac_lost_after`, or sooner if gone | starts after three missed heartbeats; counts a death when an early task would fail, unless the worker was shutting down |
//! | abandoned | without its main process, or for an early task shutting down cold | fails | counts a death |
//! | finished after the broker took the message back | | | is only acknowledged |
//!
//! | fault | why it fails no task |
//! |---|---|
//! | The broker is away, blocked or behind, or the judge pauses. | Silence grows only when a tick returns, by at most 4 s. |
//! | The judge dies or reconnects. | The next one counts from zero. |
//! | A worker reconnects or drains. | It writes by its publishing connection. |
//! | That connection is dead or silent. | The worker replaces it, at the latest after a third of `celeriac_lost_after`. |
//! | No new publishing connection opens. | The consuming connection declares the queue of `lag`. A judge that finds that queue reports the outcome as unknown. |
//! | A task ends while the broker is down, and its worker exits. | The restart erases the last heartbeat or its mark, so the outcome is unknown. |
//! | The worker is cut off instead. | It leaves a file in the temporary folder, so a judge on its machine reports the outcome as unknown. |
//! | The broker is full instead. | The judge's ticks are refused too, so the outcome is unknown. Without a judge, the worker removes its records. |
//! | A young task has ended, but the log does not know it yet. | Its stored state shows it. Without one, the outcome is unknown. |
//! | A young task has sent its retry or its replacement, or its acknowledgement is lost. | Its verdict comes 10 s later, and only when its queue is empty. A redelivery removes its record. |
//! | The broker loses a heartbeat. | The next one lists all open records. |
//! | Nobody answers a question in 7 s. | The task runs, and its worker asks no questions for a minute. |
//!
//! | file | job |
//! |---|---|
//! | `shared/recovery_log` | the queue, its entries, and this worker's access to it |
//! | `young` | records early tasks as they start |
//! | `reporter` | keeps this worker's records up to date |
//! | `heartbeats` | writes its heartbeats, which close them |
//! | `lag` | the queue of a worker that cannot write them |
//! | `unrecorded` | the file of a worker that could not write its last entries |
//! | `withdrawal` | removes the records of such a worker |
//! | `asker` | asks about a redelivered task, for `consume/suspects.rs` |
//! | `poller` | polls the log, and takes the role of the judge when it has none |
//! | `reader` | reads the log as the judge |
//! | `judge` | decides, without I/O |
//! | `verdict` | fails a task, or reports that its outcome is unknown |
//! | `other_runs` | looks for other calls with the ids of lost tasks |
//! | `referrals` | takes the verdicts that the judge of another service cannot pass |

mod asker;
mod heartbeats;
mod judge;
mod lag;
mod other_runs;
mod poller;
mod reader;
mod referrals;
mod reporter;
mod unrecorded;
mod verdict;
mod withdrawal;
mod young;

pub(crate) use self::asker::Asker;
pub(crate) use self::poller::judge_when_needed;
pub(crate) use self::referrals::take_referrals;
pub(crate) use self::reporter::report_during;
pub(crate) use self::verdict::fail_lost;
