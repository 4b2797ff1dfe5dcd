//! Process signals. The main process gets them and asks here what each one means
//! (`python/celeriac/main/process_signals.py`).
//!
//! A terminal and systemd send them to every process of the worker. The messenger acts on its own copy only if the main
//! process does not report one, because it is blocked or has not got the signal.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use celeriac::cli::parts::{self, Effect, Output, ShutdownProgress, Signal as Meaning};
use celeriac_broker::lock::lock;
use celeriac_protocol::{Map, Value};
use celeriac_python::host::MainProcess;
use celeriac_worker::{Counters, ShutdownHandle, main_pid};
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The signals that end a worker, with their names in Python.
const ENDING: [(Signal, &str, Meaning); 4] = [
    (Signal::TERM, "SIGTERM", Meaning::Terminate),
    (Signal::INT, "SIGINT", Meaning::Interrupt),
    (Signal::QUIT, "SIGQUIT", Meaning::Quit),
    (Signal::HUP, "SIGHUP", Meaning::Hangup),
];
/// A report of the main process this close to the messenger's own copy is the same signal.
const SAME_SIGNAL: Duration = Duration::from_millis(500);
/// The pause between the stacks of two children, which would mix otherwise.
const STACKS_PAUSE: Duration = Duration::from_millis(20);

/// The signals that the messenger gets itself, in the order of [`ENDING`].
pub struct OwnSignals(Vec<unix::Signal>);

impl OwnSignals {
    pub fn listen() -> std::io::Result<Self> {
        let listen = |signal: Signal| unix::signal(SignalKind::from_raw(signal.as_raw()));
        // Their default action would end this process. tokio keeps its handlers installed.
        drop((listen(Signal::USR1)?, listen(Signal::USR2)?));
        ENDING.into_iter().map(|(signal, ..)| listen(signal)).collect::<Result<_, _>>().map(OwnSignals)
    }

    /// Passes them on to the main process, while it imports the app.
    pub async fn forward(&mut self) -> ! {
        let main = i32::try_from(main_pid::get()).ok().and_then(Pid::from_raw);
        loop {
            let (signal, ..) = self.next().await;
            let _ = main.map(|main| kill_process(main, signal)); // it may have ended
        }
    }

    async fn next(&mut self) -> (Signal, &'static str, Meaning) {
        std::future::poll_fn(|cx| {
            let arrived = self.0.iter_mut().position(|stream| stream.poll_recv(cx) == Poll::Ready(Some(())));
            arrived.map_or(Poll::Pending, |index| Poll::Ready(ENDING[index]))
        })
        .await
    }
}

pub struct Signals {
    shutdown: ShutdownHandle,
    state: Mutex<State>,
    exits_now: Notify,
}

#[derive(Default)]
struct State {
    progress: ShutdownProgress,
    /// When the main process has last reported each signal.
    reported: HashMap<&'static str, Instant>,
    /// The signals that the messenger has applied and passed on, and that the main process has yet to report.
    unreported: HashMap<&'static str, Effect>,
    /// When the main process has reported a signal that the messenger had passed on to it. If the main process had its
    /// own copy too, it reports the signal twice, so the next report within a second is ignored. That may lose a real
    /// second signal, which is safer than a cold shutdown that nobody has asked for.
    passed_on: HashMap<&'static str, Instant>,
    /// The signals whose handlers the app has replaced. They mean nothing to the worker.
    app_handles: Vec<Value>,
}

impl State {
    /// Returns the effect of a signal that the main process reports; `None` for a duplicate. `react` applies a new one.
    fn report(
        &mut self,
        name: &'static str,
        now: Instant,
        react: impl FnOnce(&mut ShutdownProgress) -> Effect,
    ) -> Option<Effect> {
        if let Some(effect) = self.unreported.remove(name) {
            self.passed_on.insert(name, now);
            return Some(effect);
        }
        if self.passed_on.remove(name).is_some_and(|at| now < at + 2 * SAME_SIGNAL) {
            return None;
        }
        self.reported.insert(name, now);
        Some(react(&mut self.progress))
    }
}

impl Signals {
    /// Answers the calls of the main process from now on.
    pub fn attach(main: &Arc<MainProcess>, shutdown: ShutdownHandle, counters: Arc<Counters>) -> Arc<Self> {
        let state = Mutex::new(State { progress: ShutdownProgress::from_environment(), ..State::default() });
        let signals = Arc::new(Signals { shutdown, state, exits_now: Notify::new() });
        let shared = signals.clone();
        main.on_call("app_handles", move |arguments| {
            shared.lock().app_handles =
                arguments.get("names").and_then(Value::as_list).unwrap_or_default().to_vec();
            Ok(Value::Null)
        });
        let (shared, weak_main) = (signals.clone(), Arc::downgrade(main));
        main.on_call("signal", move |arguments| {
            let name = arguments.get("name").and_then(Value::as_str);
            if let Some((_, name, meaning)) = ENDING.into_iter().find(|(_, known, _)| Some(*known) == name) {
                return Ok(shared.reported(name, meaning).map(answer).unwrap_or_default().into());
            }
            // The remaining signal is SIGUSR1, which prints the counters and the stacks.
            parts::report(&counters);
            weak_main.upgrade().map(|main| tokio::spawn(show_stacks(main)));
            Ok(Map::new().into())
        });
        signals
    }

    /// Applies the messenger's own signals. Returns when a signal demands that the worker ends at once.
    pub async fn until_forced(&self, mut own: OwnSignals, main: &MainProcess) {
        let apply = async {
            loop {
                let (signal, name, meaning) = own.next().await;
                sleep(SAME_SIGNAL).await;
                let mut state = self.lock();
                let is_reported = state.reported.get(name).is_some_and(|at| at.elapsed() < 2 * SAME_SIGNAL);
                if !is_reported && !state.app_handles.contains(&name.into()) {
                    let effect = parts::react(&mut state.progress, meaning, &self.shutdown);
                    state.unreported.insert(name, effect);
                    main.kill(if effect == Effect::ExitNow { Signal::KILL } else { signal });
                    if effect == Effect::ExitNow {
                        return;
                    }
                }
            }
        };
        tokio::select! {
            () = apply => {}
            () = self.exits_now.notified() => {}
        }
    }

    /// The exit code and the restart that the signals ask for.
    pub fn progress(&self) -> ShutdownProgress {
        std::mem::take(&mut self.lock().progress)
    }

    fn reported(&self, name: &'static str, meaning: Meaning) -> Option<Effect> {
        let react = |progress: &mut _| parts::react(progress, meaning, &self.shutdown);
        let effect = self.lock().report(name, Instant::now(), react);
        if effect == Some(Effect::ExitNow) {
            self.exits_now.notify_one();
        }
        effect
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

fn answer(effect: Effect) -> Map {
    match effect {
        Effect::ShutsDown { how, code } => {
            Map::from_iter([("how", Value::from(how)), ("exitcode", i64::from(code).into())])
        }
        Effect::Restarts => Map::new(),
        Effect::ExitNow => Map::from_iter([("exit_now", Value::from(true))]),
    }
}

/// Prints the stacks of the pool's processes. The main process prints its own.
async fn show_stacks(main: Arc<MainProcess>) {
    for (name, child) in
        main.children().into_iter().filter(|(_, child)| child.pid().unsigned_abs() != main.pid())
    {
        Output::Stderr.print(&format!("\n==== {name} pid:{} ====", child.pid()));
        let _ = child.show_stacks(); // the child may have ended
        sleep(STACKS_PAUSE).await;
    }
    celeriac_python::stacks::print_those_of_main_process(&main).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    const WARM: Effect = Effect::ShutsDown { how: "Warm", code: 1 };
    const COLD: Effect = Effect::ShutsDown { how: "Cold", code: 1 };

    #[test]
    fn both_copies_of_a_signal_that_was_passed_on_count_once() {
        for (later, effects) in [(Duration::ZERO, [None, Some(COLD)]), (2 * SAME_SIGNAL, [Some(COLD); 2])] {
            let (mut state, now) = (State::default(), Instant::now());
            state.unreported.insert("SIGINT", WARM);
            assert_eq!(state.report("SIGINT", now, |_| COLD), Some(WARM));
            assert_eq!([(); 2].map(|()| state.report("SIGINT", now + later, |_| COLD)), effects);
        }
    }
}
