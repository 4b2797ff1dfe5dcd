//! Google's emulator of Pub/Sub.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, fs, io};

use crate::{Process, free_port};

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
    /// Starts an emulator and waits until it listens. If it or Java is not installed, this says so and returns `None`.
    ///
    /// # Panics
    /// When it does not start.
    pub fn start() -> Option<Self> {
        let Some(jar) = jar().filter(|_| Command::new("java").arg("-version").output().is_ok()) else {
            // The test harness would hide `eprintln!`.
            let _ = writeln!(
                io::stderr(),
                "SKIPPED: Pub/Sub needs Java and the emulator of the Google Cloud SDK ({SDK})"
            );
            return None;
        };
        let (port, mut command) = (free_port(), Command::new("java"));
        // Java's optimizing compiler takes more processor time than it saves in a short life.
        command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-jar"]).arg(jar);
        let process = Process::start(command.args(["--host=127.0.0.1", &format!("--port={port}")]));
        process.wait_for_line("Server started", Duration::from_secs(120));
        Some(Pubsub { port, process, projects: AtomicU32::new(0) })
    }

    /// The emulator of this process. Tests share it, so each takes a [`fresh_url`](Self::fresh_url).
    pub fn shared() -> Option<&'static Self> {
        static EMULATOR: OnceLock<Option<Pubsub>> = OnceLock::new();
        EMULATOR.get_or_init(Self::start).as_ref()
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

fn jar() -> Option<PathBuf> {
    let sdk = PathBuf::from(env::var_os(SDK).unwrap_or_else(|| "/usr/lib/google-cloud-sdk".into()));
    let files = fs::read_dir(sdk.join("platform/pubsub-emulator/lib")).ok()?;
    files.flatten().map(|file| file.path()).find(|path| path.extension().is_some_and(|end| end == "jar"))
}
