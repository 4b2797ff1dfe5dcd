//! Google's emulator of Pub/Sub.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use crate::{Process, free_port, skip, unique_name};

/// The folder of the Google Cloud SDK, if it is not where Debian's package puts it.
const SDK: &str = "CLOUDSDK_ROOT_DIR";

/// An emulator. It keeps everything in memory, and asks for no credentials.
#[derive(Debug)]
pub struct Pubsub {
    port: u16,
    process: Option<Process>,
}

impl Pubsub {
    /// Starts an emulator and waits until it listens. If it or Java is not installed, this reports the calling test as
    /// skipped and returns `None`.
    ///
    /// # Panics
    /// When it does not start.
    pub fn start() -> Option<Self> {
        let emulator = Self::launch();
        if emulator.is_none() {
            skip(&format!("needs Java and the Pub/Sub emulator of the Google Cloud SDK ({SDK})"));
        }
        emulator
    }

    /// The emulator on this port of 127.0.0.1.
    pub(crate) fn at(port: u16) -> Self {
        Pubsub { port, process: None }
    }

    pub(crate) fn launch() -> Option<Self> {
        let jar = jar().filter(|_| Command::new("java").arg("-version").output().is_ok())?;
        let (port, mut command) = (free_port(), Command::new("java"));
        // Java's optimizing compiler takes more processor time than it saves in a short life.
        command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-jar"]).arg(jar);
        let process = Process::start(command.args(["--host=127.0.0.1", &format!("--port={port}")]));
        process.wait_for_line("Server started", Duration::from_secs(120));
        Some(Pubsub { port, process: Some(process) })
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
    ///
    /// # Panics
    /// On a shared server.
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("a test that stops or kills a broker starts its own")
    }

    /// The broker URL of an empty project. It leads here only together with [`env`](Self::env).
    pub fn fresh_url(&self) -> String {
        format!("gcpubsub://projects/test-{}", unique_name())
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
