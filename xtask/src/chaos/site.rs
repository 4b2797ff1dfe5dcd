//! One worker behind a proxy, and the tasks that it has.

use std::env;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use celeriac_testkit::{Marked, Process, Proxy, Redis, TempDir};

use crate::bench::cpu;
use crate::broker::Broker;
use crate::cargo::output;
use crate::files::workspace_file;
use crate::runs::Runs;

const READY: Duration = Duration::from_secs(60);
/// The variable by which the worker's processes are found.
const MARK: &str = "CELERIAC_CHAOS";
/// Debian's `faketime`; the loader knows the folder.
const FAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// Writes the app into a folder.
pub fn write_app(files: &TempDir) {
    files.write("app.py", include_str!("app.py"));
    files.write("workflows.py", workspace_file("tests/operations/tests/apps/hosted/workflows.py"));
}

/// One worker, and what it is to do.
pub struct Site<'a> {
    pub broker: &'a Broker,
    pub proxy: Proxy,
    pub runs: Runs,
    /// The numbers of the tasks that must run.
    pub owed: Range<usize>,
    /// How many runs there are when nothing is left.
    pub expected: usize,
    /// So many tasks are sent when there are fewer, or others were deleted.
    refill: usize,
    /// The result store, which no fault reaches. Tasks on emulators have none: kombu does not wait for what they send.
    store: Option<Redis>,
    /// The worker's way to it.
    store_proxy: Option<Proxy>,
    python: PathBuf,
    files: TempDir,
    worker: Process,
}

impl<'a> Site<'a> {
    /// Sends so many tasks, and starts the worker.
    ///
    /// # Errors
    /// When the tasks cannot be sent.
    pub fn start(
        broker: &'a Broker,
        python: PathBuf,
        tasks: usize,
        refill: usize,
        delay: Duration,
    ) -> Result<Self> {
        let (files, proxy) = (TempDir::new(), Proxy::with_delay(broker.port(), delay));
        write_app(&files);
        files.write("clock", "+0");
        let runs = Runs(files.path().join("runs"));
        let worker = Process::start(&Command::new("true"));
        let store = (!matches!(broker, Broker::Cloud(_))).then(Redis::start);
        let store_proxy = store.as_ref().map(|store| Proxy::with_delay(store.port(), delay));
        let mut site = Site {
            broker,
            proxy,
            runs,
            owed: 0..0,
            expected: 0,
            refill,
            store,
            store_proxy,
            python,
            files,
            worker,
        };
        site.send(tasks)?;
        site.start_worker()?;
        Ok(site)
    }

    fn send(&mut self, count: usize) -> Result<()> {
        let client = self.client(&["send", &self.owed.end.to_string(), &count.to_string()]);
        self.owed.end += count;
        self.expected += count;
        client.map(drop)
    }

    /// How many results are missing: of early tasks that have returned, of late tasks, of chains and of chords.
    ///
    /// # Errors
    /// When the client fails.
    pub fn missing_results(&self) -> Result<[usize; 4]> {
        if self.store.is_none() {
            return Ok([0; 4]);
        }
        let counts = self.client(&["missing", &self.owed.start.to_string(), &self.owed.len().to_string()])?;
        Ok(serde_json::from_str(&counts)?)
    }

    fn backend(&self) -> Option<(&str, String)> {
        self.store.as_ref().map(|store| ("BACKEND", store.url(0)))
    }

    /// Sees to it that there is something to do.
    ///
    /// # Errors
    /// When the tasks cannot be sent.
    pub fn refill(&mut self) -> Result<()> {
        if self.expected.saturating_sub(self.runs.count()) < self.refill {
            self.send(self.refill)
        } else {
            Ok(())
        }
    }

    /// Runs the app as a client, which reaches the broker without the proxy.
    fn client(&self, args: &[&str]) -> Result<String> {
        let mut client = Command::new(&self.python);
        client.arg("app.py").args(args).current_dir(self.files.path());
        client.env("BROKER", self.broker.url(self.broker.port())).env("FILES", self.files.path());
        output(client.envs(self.broker.env(self.broker.port())).envs(self.backend()))
    }

    fn start_worker(&mut self) -> Result<()> {
        // A build for this very suite would be another one.
        let celeriac = env::current_exe().context("the path of xtask")?.with_file_name("celeriac");
        let mut worker = Command::new(celeriac);
        worker.arg("--python").arg(&self.python).args(["-A", "app", "worker", "-c", "2", "-l", "info"]);
        worker.arg("--statedb").arg(self.files.path().join("state")).current_dir(self.files.path());
        worker.env("BROKER", self.broker.url(self.proxy.port())).env("FILES", self.files.path());
        worker.env(MARK, self.mark()).envs(self.broker.env(self.proxy.port()));
        worker.envs(
            self.store_proxy
                .as_ref()
                .map(|proxy| ("BACKEND", format!("redis://127.0.0.1:{}/0", proxy.port()))),
        );
        worker.env("LD_PRELOAD", FAKETIME).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        worker
            .env("FAKETIME_TIMESTAMP_FILE", self.files.path().join("clock"))
            .env("FAKETIME_CACHE_DURATION", "1");
        self.worker = Process::start(&worker);
        self.worker.wait_for_line(" ready.", READY);
        Ok(())
    }

    fn mark(&self) -> String {
        self.files.path().display().to_string()
    }

    /// Kills the worker with its processes, and starts another one.
    ///
    /// # Errors
    /// When it does not start.
    pub fn kill_worker(&mut self) -> Result<()> {
        self.worker.kill();
        self.start_worker()
    }

    /// Kills one of the processes that run tasks.
    pub fn kill_child(&self, choice: u32) {
        let all = Marked::find(MARK, &self.mark());
        let (main, messenger) = (self.worker.id(), cpu::messaging(self.worker.id()));
        let children: Vec<_> =
            all.iter().filter(|each| each.parent == main && each.id != messenger).collect();
        if let Some(child) = children.get(choice as usize % children.len().max(1)) {
            child.kill();
        }
    }

    /// Deletes the queue with its tasks, and sends others.
    ///
    /// # Errors
    /// When they cannot be sent.
    pub fn delete_queue(&mut self) -> Result<()> {
        self.broker.delete_queue();
        self.owed.start = self.owed.end;
        self.expected = self.runs.count();
        self.send(self.refill)
    }

    /// Has the worker leave its queue, and consume it again.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn consume_anew(&self) -> Result<()> {
        self.client(&["consume_anew"]).map(drop)
    }

    /// Sets the worker's clock: so many seconds from what it is.
    pub fn set_clock(&self, offset: i32) {
        self.files.write("clock", format!("{offset:+}"));
    }

    /// The memory of the worker itself, in MiB.
    pub fn memory(&self) -> f64 {
        cpu::resident(self.worker.id()).unwrap_or(f64::NAN)
    }

    /// The worker's log.
    pub fn log(&self) -> String {
        self.worker.log()
    }
}
