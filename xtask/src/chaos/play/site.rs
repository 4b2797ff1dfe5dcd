//! The processes of a deployment. A worker that exits is started again, as a supervisor would.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use celeriac_testkit::{Marked, Process, Signal};

use super::files::{self, queue_name, store_of};
use super::log_pipe::LogPipe;
use super::names::NameServer;
use super::network::Network;
use super::refusals;
use super::servers::Servers;
use crate::bench::cpu;
use crate::chaos::history::{History, Life, NEVER, now, sleep};
use crate::chaos::plan::{Coroutines, Deployment, Kind, Program, Store, Worker};
use crate::launcher::{self, Launcher};

/// The seconds that a client, or the start of all workers, may take.
pub const DEADLINE: f64 = 300.0;
/// The variable by which the processes of a life are found.
const MARK: &str = "CELERIAC_CHAOS";
/// Debian's `faketime`; the loader knows the folder.
const FAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";
/// Runs a command under a host name of its own. A new namespace clears the signal at the parent's death.
const APART: [&str; 6] = [
    "--user",
    "--map-root-user",
    "--uts",
    "sh",
    "-c",
    r#"hostname "$0" && exec setpriv --pdeathsig KILL "$@""#,
];

/// The programs of a deployment.
#[derive(Clone)]
pub struct Programs {
    pub python: PathBuf,
    pub tested: PathBuf,
    pub celery: PathBuf,
}

/// The order of the fields is that of their end.
pub struct Site<'a> {
    pub deployment: &'a Deployment,
    programs: &'a Programs,
    /// One for each life.
    processes: Mutex<Vec<Arc<Process>>>,
    /// One for each life too, if a log stalls.
    pipes: Mutex<Vec<Arc<LogPipe>>>,
    supervisor: Mutex<()>,
    /// The life of each worker. A fault takes it out before it ends it.
    current: Vec<Mutex<Option<usize>>>,
    /// The variables of each worker. No fault changes them.
    variables: Vec<Vec<(&'static str, String)>>,
    pub names: Option<NameServer>,
    pub networks: Vec<Network>,
    pub servers: Servers,
    history: Mutex<History>,
    /// The file of the notes, and its unfinished line.
    notes: Mutex<(BufReader<File>, String)>,
    pub launcher: Launcher,
}

impl<'a> Site<'a> {
    pub fn start(deployment: &'a Deployment, programs: &'a Programs) -> Result<Self> {
        let (launcher, servers) = (Launcher::new(&programs.python), Servers::start(deployment));
        refusals::prepare(&servers, deployment);
        let files = &launcher.files;
        files::write(deployment, files);
        let workers = 0..deployment.workers.len();
        let networks: Vec<_> =
            workers.clone().map(|worker| Network::new(&servers, worker, deployment)).collect();
        let proxies = networks.iter().flat_map(|network| network.broker.iter().chain(&network.store));
        let site = Site {
            deployment,
            programs,
            processes: Mutex::default(),
            pipes: Mutex::default(),
            supervisor: Mutex::default(),
            current: workers.clone().map(|_| Mutex::default()).collect(),
            variables: networks
                .iter()
                .map(|network| servers.variables(&network.ports(), files.path()))
                .collect(),
            names: deployment.names.map(|trouble| NameServer::start(trouble, proxies)),
            networks,
            servers,
            history: Mutex::default(),
            notes: Mutex::new((BufReader::new(File::open(files.path().join("notes"))?), String::new())),
            launcher,
        };
        if deployment.store == Store::Sql || deployment.broker == "sqlite" {
            finish(&site.client(&["prepare"]))?;
        }
        Ok(site)
    }

    /// All that has happened up to now.
    pub fn history(&self) -> Result<MutexGuard<'_, History>> {
        let (mut history, (file, line)) = (lock(&self.history), &mut *lock(&self.notes));
        while file.read_line(line)? > 0 && line.ends_with('\n') {
            history.note(std::mem::take(line).trim_end())?;
        }
        Ok(history)
    }

    /// Starts a command of `client.py`.
    pub fn client(&self, args: &[&str]) -> Process {
        let mut client = self.launcher.python("client.py");
        let mut ports = self.servers.ports();
        if args == ["forget"] {
            // It outlasts a failover.
            ports.store = self.networks.last().and_then(|network| network.ports().store);
        }
        Process::start(client.args(args).envs(self.servers.variables(&ports, self.folder())))
    }

    pub fn start_worker(&self, worker: usize) {
        let mut processes = lock(&self.processes);
        let life = processes.len();
        lock(&self.history).lives.push(Life {
            worker,
            ready: NEVER,
            stopped: NEVER,
            ended: NEVER,
            is_killed: false,
        });
        if self.deployment.has_fault(Kind::StallLog) {
            lock(&self.pipes).push(Arc::new(LogPipe::open(self.folder().join(format!("log-{life}")))));
        }
        processes.push(Arc::new(Process::start(&self.command(worker, life))));
        drop(processes);
        *lock(&self.current[worker]) = Some(life);
    }

    /// The life of a worker, and its main process.
    pub fn worker(&self, worker: usize) -> Option<(usize, Arc<Process>)> {
        let life = *lock(&self.current[worker]);
        life.map(|life| (life, lock(&self.processes)[life].clone()))
    }

    /// The same, and nobody else starts its successor.
    pub fn take(&self, worker: usize) -> Option<(usize, Arc<Process>)> {
        let life = lock(&self.current[worker]).take();
        life.map(|life| (life, lock(&self.processes)[life].clone()))
    }

    pub fn pipe(&self, life: usize) -> Option<Arc<LogPipe>> {
        lock(&self.pipes).get(life).cloned()
    }

    /// Tasks that hold a slot wait from now on, or all tasks if there are no such.
    pub fn close_gate(&self) {
        self.launcher.files.write("gate", "");
    }

    pub fn open_gate(&self) -> Result<()> {
        let gate = self.folder().join("gate");
        if gate.exists() {
            fs::remove_file(gate)?;
        }
        Ok(())
    }

    /// No worker is replaced until the guard is dropped.
    pub fn pause_supervisor(&self) -> MutexGuard<'_, ()> {
        lock(&self.supervisor)
    }

    /// Notes which workers have become ready, and replaces those that have exited.
    pub fn supervise(&self) {
        let _turn = lock(&self.supervisor);
        for worker in 0..self.current.len() {
            let Some((life, process)) = self.worker(worker) else { continue };
            let is_starting = lock(&self.history).lives[life].ready == NEVER;
            if is_starting && self.log(life, &process).contains(" ready.") {
                lock(&self.history).lives[life].ready = now();
            }
            if process.exit_status().is_some()
                && lock(&self.current[worker]).take_if(|one| *one == life).is_some()
            {
                self.end(life, &process, false);
                self.start_worker(worker);
            }
        }
    }

    /// Sends SIGTERM, and SIGKILL after `grace` seconds.
    pub fn stop(&self, worker: usize, grace: f64, is_replaced: bool) {
        let Some((life, process)) = self.take(worker) else { return };
        let stopped = now();
        lock(&self.history).lives[life].stopped = stopped;
        process.signal(Signal::TERM);
        if is_replaced {
            self.start_worker(worker);
        }
        while process.exit_status().is_none() && now() < stopped + grace {
            sleep(0.05);
        }
        self.end(life, &process, process.exit_status().is_none());
    }

    /// Kills what is left of a life.
    pub fn end(&self, life: usize, process: &Process, is_killed: bool) {
        let ended = now();
        process.kill();
        self.processes_of(life).into_iter().for_each(Marked::kill);
        let life = &mut lock(&self.history).lives[life];
        (life.ended, life.is_killed) = (ended, is_killed);
    }

    pub fn processes_of(&self, life: usize) -> Vec<Marked> {
        Marked::find(MARK, &self.mark(life))
    }

    pub fn memory(&self) -> Option<f64> {
        let (life, process) = self.worker(0)?;
        let is_ready = lock(&self.history).lives[life].ready < NEVER;
        cpu::resident(process.id()).filter(|_| is_ready)
    }

    pub fn save_logs(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        for (life, process) in lock(&self.processes).iter().enumerate() {
            let worker = lock(&self.history).lives[life].worker;
            fs::write(folder.join(format!("w{worker}-{life}.log")), self.log(life, process))?;
        }
        Ok(fs::copy(self.folder().join("notes"), folder.join("notes")).map(drop)?)
    }

    pub fn runs_celery(&self, program: Program) -> bool {
        self.executable(program) == self.programs.celery
    }

    fn executable(&self, program: Program) -> &Path {
        match program {
            Program::Tested => &self.programs.tested,
            Program::Celery => &self.programs.celery,
        }
    }

    fn log(&self, life: usize, process: &Process) -> String {
        self.pipe(life).map_or_else(|| process.log(), |pipe| pipe.log())
    }

    fn folder(&self) -> &Path {
        self.launcher.files.path()
    }

    fn mark(&self, life: usize) -> String {
        format!("{}/{life}", self.folder().display())
    }

    fn command(&self, worker: usize, life: usize) -> Command {
        let (deployment, name) = (self.deployment, format!("w{worker}-{life}"));
        let Worker { program, concurrency, queues, .. } = &deployment.workers[worker];
        let mut command = self.launcher.command("env", "");
        command.args(self.pipe(life).iter().flat_map(|pipe| pipe.writer()));
        if deployment.are_apart {
            command.arg("unshare").args(APART).arg(&name);
        }
        command.arg(self.executable(*program)).envs(self.names.iter().flat_map(|names| names.resolver.env()));
        let names = |queues: &[usize]| queues.iter().copied().map(queue_name).collect::<Vec<_>>().join(",");
        let store = store_of(deployment, queues[0]);
        let has_code = |queue: &usize| match deployment.has_partial_code {
            true => queues.contains(queue),
            false => store_of(deployment, *queue) == store,
        };
        let code: Vec<_> = (0..deployment.queues).filter(has_code).collect();
        command.args(["-A", "app", "worker", "-l", "info"]);
        command.args(["-n", &format!("{name}@%h"), "-Q", &names(queues)]);
        let (pool, function) = match deployment.coroutines {
            None => (deployment.pool, "work"),
            Some(_) if self.runs_celery(*program) => (deployment.pool, "work_in_new_loop"),
            Some(Coroutines::InDrawnPool) => (deployment.pool, "async_work"),
            Some(Coroutines::InAsyncioPool) => ("asyncio", "async_work"),
        };
        command.env("TASK_FUNCTION", function);
        command.args(["-P", pool, "-c", &concurrency.to_string()]);
        if deployment.are_strangers {
            command.args(["--without-mingle", "--without-gossip"]);
        }
        command.args(deployment.are_quiet.then_some("--without-heartbeat"));
        if deployment.has_statedb {
            command.args(["--statedb", &format!("state{worker}")]);
        }
        command
            .envs(self.variables[worker].iter().cloned())
            .env("CODE", names(&code))
            .env("STORE", store.to_string());
        command.envs(self.runs_celery(*program).then_some(("CELERIAC_LIMITS_URL", "false")));
        command.env("LIFE", life.to_string()).env(MARK, self.mark(life));
        if deployment.faults().any(|fault| matches!(fault.kind, Kind::SetClock(_))) {
            command.env("LD_PRELOAD", FAKETIME).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
            command
                .env("FAKETIME_TIMESTAMP_FILE", self.folder().join("clock"))
                .env("FAKETIME_CACHE_DURATION", "1");
        }
        command
    }
}

/// Waits for the success of a client.
pub fn finish(client: &Process) -> Result<()> {
    launcher::finish(client, Duration::from_secs_f64(DEADLINE)).map(drop)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
