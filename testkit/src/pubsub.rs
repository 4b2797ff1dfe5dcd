//! Google's emulator of Pub/Sub.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, fs};

use crate::{Process, free_port, skip};

/// The folder of the Google Cloud SDK, if it is not where Debian's package puts it.
const SDK: &str = "CLOUDSDK_ROOT_DIR";

/// An emulator. It keeps everything in memory, and asks for no credentials.
#[derive(Debug)]
pub struct Pubsub {
    port: u16,
    process: Process,
    projects: AtomicU32,
}

impl Pubsub {
    /// Starts an emulator and waits until it listens. If it or Java is not installed, this reports the calling test as
    /// skipped and returns `None`.
    ///
    /// # Panics
    /// When it does not start.
    pub fn start() -> Option<Self> {
        or_skip(Self::launch())
    }

    /// The emulator of this process, or `None` as from [`start`](Self::start). Tests share it, so each takes a
    /// [`fresh_url`](Self::fresh_url).
    pub fn shared() -> Option<&'static Self> {
        static EMULATOR: OnceLock<Option<Pubsub>> = OnceLock::new();
        or_skip(EMULATOR.get_or_init(Self::launch).as_ref())
    }

    fn launch() -> Option<Self> {
        let jar = jar().filter(|_| Command::new("java").arg("-version").output().is_ok())?;
        let (port, mut command) = (free_port(), Command::new("java"));
        // Java's optimizing compiler takes more processor time than it saves in a short life.
        command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-jar"]).arg(jar);
        let process = Process::start(command.args(["--host=127.0.0.1", &format!("--port={port}")]));
        process.wait_for_line("Server started", Duration::from_secs(120));
        Some(Pubsub { port, process, projects: AtomicU32::new(0) })
    }

    /// Its port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// `127.0.0.1:PORT`.
    pub fn host(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Its process.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// The broker URL of an empty project. It leads here only together with [`env`](Self::env).
    pub fn fresh_url(&self) -> String {
        format!("gcpubsub://projects/test-{}", self.projects.fetch_add(1, Ordering::Relaxed))
    }

    /// The variables with which a process uses the emulator on this port, and finds no real credentials.
    pub fn env(port: u16) -> Vec<(&'static str, String)> {
        vec![
            ("PUBSUB_EMULATOR_HOST", format!("127.0.0.1:{port}")),
            // A search for credentials fails here, before it asks a metadata server.
            ("GOOGLE_APPLICATION_CREDENTIALS", "/dev/null".to_owned()),
            ("no_grpc_proxy", "127.0.0.1".to_owned()),
        ]
    }
}

fn or_skip<T>(emulator: Option<T>) -> Option<T> {
    if emulator.is_none() {
        skip(&format!("needs Java and the Pub/Sub emulator of the Google Cloud SDK ({SDK})"));
    }
    emulator
}

fn jar() -> Option<PathBuf> {
    let sdk = PathBuf::from(env::var_os(SDK).unwrap_or_else(|| "/usr/lib/google-cloud-sdk".into()));
    let files = fs::read_dir(sdk.join("platform/pubsub-emulator/lib")).ok()?;
    files.flatten().map(|file| file.path()).find(|path| path.extension().is_some_and(|end| end == "jar"))
}
