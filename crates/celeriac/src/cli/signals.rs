//! How a worker reacts to each signal (`celery/apps/worker.py`), and the exit codes.
//!
//! As in Celery 5.6.2, 5.6.3 and 5.7.0, the first signal decides the exit code: 1 for SIGINT, otherwise 0. Celery has
//! one exception: a second signal decides if it comes before the event loop has seen the first, within about a second.

use celeriac_worker::Shutdown;

const INITIATE: &str =
    "worker: Hitting Ctrl+C again will initiate cold shutdown, terminating all running tasks!";
const TERMINATE: &str = "worker: Hitting Ctrl+C again will terminate all running tasks!";
const WARM: &str = "worker: Warm shutdown (MainProcess)";
const COLD: &str = "worker: Cold shutdown (MainProcess)";
const WAITING: &str = "Waiting gracefully for cold shutdown to complete...";

/// The signals that end a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM.
    Terminate,
    /// SIGINT.
    Interrupt,
    /// SIGQUIT.
    Quit,
    /// SIGHUP: a warm shutdown, followed by a restart.
    Hangup,
}

/// What a signal means for a Python app. The messenger passes it to the main process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The app gets Celery's signal `worker_shutting_down`, with these arguments.
    ShutsDown {
        /// `Warm` or `Cold`.
        how: &'static str,
        /// Its argument `exitcode`, which may differ from the exit code of the process.
        code: u8,
    },
    /// The worker restarts, and the app gets no `worker_shutting_down`.
    Restarts,
    /// The process ends at once.
    ExitNow,
}

/// The progress of a shutdown, and the exit code so far.
#[derive(Debug, Default)]
pub struct ShutdownProgress {
    requested: Shutdown,
    interrupted: bool,
    /// `REMAP_SIGTERM=SIGQUIT`: SIGTERM acts as SIGQUIT.
    term_is_quit: bool,
    /// The exit code.
    pub code: u8,
    /// Whether the process restarts.
    pub restart: bool,
}

/// The reaction to a signal.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reaction {
    /// Text for standard output.
    pub say: &'static [&'static str],
    /// The request to the worker; `None` ends the process at once.
    pub shutdown: Option<Shutdown>,
}

impl Reaction {
    pub(super) fn effect(&self, signal: Signal) -> Effect {
        match self.shutdown {
            None => Effect::ExitNow,
            Some(_) if signal == Signal::Hangup => Effect::Restarts,
            Some(Shutdown::Cold | Shutdown::Now) => Effect::ShutsDown { how: "Cold", code: 1 },
            Some(_) => Effect::ShutsDown { how: "Warm", code: (signal != Signal::Terminate).into() },
        }
    }
}

impl ShutdownProgress {
    /// The state before any signal.
    pub fn from_environment() -> Self {
        ShutdownProgress::new(std::env::var("REMAP_SIGTERM").ok().as_deref())
    }

    /// `remap` is the value of `REMAP_SIGTERM` (`billiard/common.py`).
    fn new(remap: Option<&str>) -> Self {
        ShutdownProgress { term_is_quit: remap == Some("SIGQUIT"), ..ShutdownProgress::default() }
    }

    /// Notes that the worker has ended with an error.
    pub fn fail(&mut self) {
        self.code = 1;
        self.restart = false;
    }

    /// Reacts to a signal. Further SIGINTs and SIGQUITs escalate: warm, cold, cold without its timeout, exit at once.
    pub(super) fn signal(&mut self, signal: Signal) -> Reaction {
        let request = |say, shutdown| Reaction { say, shutdown: Some(shutdown) };
        if self.requested == Shutdown::No {
            self.code = u8::from(signal == Signal::Interrupt);
        }
        let reaction = match (signal, self.requested) {
            (Signal::Terminate, Shutdown::No | Shutdown::Warm) if self.term_is_quit => {
                request(&[TERMINATE, COLD], Shutdown::Cold)
            }
            // A repeated SIGTERM ends the timeout of the cold shutdown, but never the process.
            (Signal::Terminate, _) if self.term_is_quit => request(&[WAITING], Shutdown::Now),
            (Signal::Hangup, _) => {
                self.restart = self.restart || self.requested == Shutdown::No;
                request(&[], Shutdown::Warm)
            }
            // Only the first SIGTERM has an effect, but each prints the line.
            (Signal::Terminate, _) => request(&[WARM], Shutdown::Warm),
            (Signal::Interrupt, Shutdown::No | Shutdown::Warm) if !self.interrupted => {
                self.interrupted = true;
                request(&[INITIATE, WARM], Shutdown::Warm)
            }
            (Signal::Interrupt, Shutdown::No | Shutdown::Warm) => request(&[TERMINATE], Shutdown::Cold),
            (Signal::Quit, Shutdown::No | Shutdown::Warm) => request(&[TERMINATE, COLD], Shutdown::Cold),
            (_, Shutdown::Cold) => request(&[WAITING], Shutdown::Now),
            (_, Shutdown::Now) => Reaction { say: &[COLD], shutdown: None },
        };
        if reaction.shutdown.is_none() {
            self.code = 1;
        }
        // Any other signal cancels the restart that a SIGHUP has asked for.
        self.restart &= signal == Signal::Hangup;
        self.requested = self.requested.max(reaction.shutdown.unwrap_or_default());
        reaction
    }
}

#[cfg(test)]
mod tests {
    use Signal::{Hangup, Interrupt, Quit, Terminate};

    use super::*;

    fn after(signals: &[Signal]) -> (Option<Shutdown>, u8) {
        let mut progress = ShutdownProgress::default();
        let reactions: Vec<_> = signals.iter().map(|signal| progress.signal(*signal)).collect();
        (reactions.iter().map(|reaction| reaction.shutdown).next_back().flatten(), progress.code)
    }

    #[test]
    fn exit_codes_are_celerys() {
        for (signals, code) in [
            (&[Terminate][..], 0),
            (&[Terminate, Terminate], 0),
            (&[Interrupt], 1),
            (&[Quit], 0),
            (&[Interrupt, Interrupt], 1),
            (&[Interrupt, Quit], 1),
            (&[Terminate, Interrupt], 0),
            (&[Terminate, Quit], 0),
            (&[Quit, Interrupt], 0),
        ] {
            assert_eq!(after(signals).1, code, "{signals:?}");
        }
    }

    #[test]
    fn each_interrupt_is_harder() {
        assert_eq!(after(&[Interrupt]).0, Some(Shutdown::Warm));
        assert_eq!(after(&[Interrupt; 2]).0, Some(Shutdown::Cold));
        assert_eq!(after(&[Interrupt; 3]).0, Some(Shutdown::Now));
        assert_eq!(after(&[Interrupt; 4]), (None, 1));
    }

    #[test]
    fn the_app_gets_the_same_notifications_as_from_celery() {
        let mut progress = ShutdownProgress::default();
        let mut effect = |signal| progress.signal(signal).effect(signal);
        assert_eq!(effect(Terminate), Effect::ShutsDown { how: "Warm", code: 0 });
        assert_eq!(effect(Hangup), Effect::Restarts);
        assert_eq!(effect(Interrupt), Effect::ShutsDown { how: "Warm", code: 1 });
        assert_eq!(effect(Interrupt), Effect::ShutsDown { how: "Cold", code: 1 });
        assert_eq!(effect(Quit), Effect::ShutsDown { how: "Cold", code: 1 });
        assert_eq!(effect(Quit), Effect::ExitNow);
    }

    #[test]
    fn only_a_hangup_alone_restarts() {
        for (signals, restart) in
            [(&[Hangup][..], true), (&[Terminate, Hangup], false), (&[Hangup, Quit], false)]
        {
            let mut progress = ShutdownProgress::default();
            for signal in signals {
                progress.signal(*signal);
            }
            assert_eq!(progress.restart, restart, "{signals:?}");
        }
    }

    #[test]
    fn a_remapped_terminate_is_a_quit() {
        let mut progress = ShutdownProgress::new(Some("SIGQUIT"));
        let reaction = progress.signal(Terminate);
        assert_eq!((reaction.shutdown, progress.code), (Some(Shutdown::Cold), 0));
        assert_eq!(reaction.effect(Terminate), Effect::ShutsDown { how: "Cold", code: 1 });
        assert_eq!(progress.signal(Terminate).shutdown, Some(Shutdown::Now));
        assert_eq!(progress.signal(Terminate).shutdown, Some(Shutdown::Now));
        assert_eq!(ShutdownProgress::new(None).signal(Terminate).shutdown, Some(Shutdown::Warm));
    }

    #[test]
    fn repeated_terminates_stay_warm() {
        assert_eq!(after(&[Terminate; 5]).0, Some(Shutdown::Warm));
    }
}
