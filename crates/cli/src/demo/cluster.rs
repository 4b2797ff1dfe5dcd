//! The demo's cluster: workers mingle, one is killed, and the others report it.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use celeriac::App;
use celeriac::cluster::Roster;
use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::sync::mpsc;

use super::workers::{end, spawn};

const COUNT: usize = 3;
pub const VICTIM: &str = "w3@demo";
/// How long the demo waits for a worker to start, or to report a loss.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The running workers. Each reads from a pipe, and ends when this process closes it or dies.
pub struct Cluster {
    dir: PathBuf,
    is_monitored: bool,
    workers: Vec<Child>,
    /// The channel that collects the log lines of all workers.
    log: (mpsc::UnboundedSender<Line>, mpsc::UnboundedReceiver<Line>),
    killed: Option<Instant>,
}

/// A worker's name, and a line of its log with its time. `None` means that the worker has ended.
type Line = (String, Option<(String, Instant)>);

impl Cluster {
    pub fn new(dir: &Path, is_monitored: bool) -> Self {
        let log = mpsc::unbounded_channel();
        Cluster { dir: dir.to_owned(), is_monitored, workers: Vec::new(), log, killed: None }
    }

    /// Starts the workers one after the other, so that each finds those before it.
    pub async fn start(&mut self, app: &App) -> Result<()> {
        for _ in 0..COUNT {
            self.add().await?;
        }
        // The others would not report the victim's death before they know it as a member.
        let deadline = Instant::now() + TIMEOUT;
        let is_complete = |roster: Roster| roster.members.len() == COUNT;
        while !app.cluster().members().await.ok().flatten().is_some_and(is_complete) {
            ensure!(Instant::now() < deadline, "the workers did not find each other");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// Starts a worker in a process group of its own: Ctrl+C reaches only this process, which ends it.
    pub async fn add(&mut self) -> Result<()> {
        let name = format!("w{}@demo", self.workers.len() + 1);
        let words: Vec<_> = [&*name].into_iter().chain(self.is_monitored.then_some("--monitored")).collect();
        let mut worker = spawn("demo-worker", &self.dir, &words)?;
        let (mut lines, log) =
            (BufReader::new(worker.stdout.take().context("no pipe")?).lines(), self.log.0.clone());
        self.workers.push(worker);
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let _ = log.send((name.clone(), Some((line, Instant::now()))));
            }
            let _ = log.send((name, None));
        });
        loop {
            match self.next_line().await? {
                (_, line, _) if line.ends_with(" ready.") => return Ok(()),
                (name, line, _) => eprintln!("{name}: {line}"),
            }
        }
    }

    /// Kills the victim, unless that was done.
    pub fn kill(&mut self) -> Result<()> {
        if let (None, Some(victim)) = (self.killed, self.workers.get_mut(COUNT - 1)) {
            victim.start_kill()?;
            self.killed = Some(Instant::now());
        }
        Ok(())
    }

    /// Waits until the others have reported the victim, and says so.
    pub async fn reports(&mut self, redelivered: u64) -> Result<()> {
        self.kill()?;
        let held = if redelivered > 0 { " The others have run the tasks that it held." } else { "" };
        eprintln!("{VICTIM} was killed by SIGKILL.{held}");
        let mut reported = HashSet::new();
        while reported.len() < COUNT - 1 {
            let (name, line, at) = self.next_line().await?;
            if line.ends_with(VICTIM) {
                let after =
                    self.killed.map_or(0.0, |killed| at.saturating_duration_since(killed).as_secs_f64());
                eprintln!("{name}: {line}, {after:.1} s after the kill");
                reported.insert(name);
            }
        }
        Ok(())
    }

    /// Fails when any worker but the victim ends.
    pub async fn died(&mut self) -> anyhow::Error {
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let mut others = self.workers.iter_mut().take(COUNT - 1);
            if let Some(status) = others.find_map(|worker| worker.try_wait().ok().flatten()) {
                return anyhow::anyhow!("a worker has died ({status})");
            }
        }
    }

    /// Ends the workers and waits for them.
    pub async fn end(mut self) {
        join_all(self.workers.iter_mut().map(end)).await;
    }

    async fn next_line(&mut self) -> Result<(String, String, Instant)> {
        loop {
            let next = tokio::time::timeout(TIMEOUT, self.log.1.recv()).await.ok().flatten();
            match next.context("the workers have stopped responding")? {
                (name, Some((line, at))) => return Ok((name, line, at)),
                (name, None) if name == VICTIM && self.killed.is_some() => {}
                (name, None) => bail!("the worker {name} has died"),
            }
        }
    }
}
