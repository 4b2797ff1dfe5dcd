//! A worker with an HTTP endpoint, for a Python app or a Rust program with the same tasks.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use celeriac_testkit::{Process, eventually, example_bin};

use crate::project::{DEADLINE, Program, Project};

pub const APP: &str = include_str!("../apps/monitored.py");
pub const LANGUAGES: [Language; 2] = [Language::Python, Language::Rust];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Python,
    Rust,
}

/// The command of a worker that runs one task at a time.
pub fn worker_command(project: &Project, language: Language, options: &[&str]) -> Command {
    let mut command = match language {
        Language::Python => project.command(Program::Celeriac, &["-A", "proj"]),
        Language::Rust => project.any_command(example_bin("hello")),
    };
    command.args(["worker", "-l", "info", "-c", "1", "-n", "w1@box", "--without-mingle"]).args(options);
    command
}

/// Runs `celeriac ARGS`, and returns its exit code and its output.
pub fn celeriac(project: &Project, args: &[&str]) -> (i32, String) {
    let process = Process::start(&project.command(Program::Celeriac, args));
    (process.wait(DEADLINE).code().unwrap(), process.log().trim().to_owned())
}

/// Sends a task, and returns its id.
pub fn call(project: &Project, args: &[&str]) -> String {
    let (code, id) = celeriac(project, &[&["call"], args].concat());
    assert_eq!(code, 0, "{id}");
    id
}

pub struct Monitored {
    pub process: Process,
    pub address: String,
}

impl Monitored {
    pub fn start(project: &Project, language: Language, options: &[&str]) -> Self {
        Self::run(worker_command(project, language, options))
    }

    /// Starts a worker on any free port, and waits until it is ready.
    pub fn run(mut command: Command) -> Self {
        let process = Process::start(command.args(["--http", "127.0.0.1:0"]));
        let line = process.wait_for_line("Serving health checks", DEADLINE);
        let worker = Monitored { address: line.split_once("http://").unwrap().1.trim().to_owned(), process };
        worker.wait_for("/readyz", 200, "ok");
        worker
    }

    /// Sends bytes, and returns the status and the body of the answer if there is one.
    pub fn send(&self, request: &[u8]) -> Option<(u16, String)> {
        let mut stream = TcpStream::connect(&self.address).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.write_all(request).ok()?;
        stream.shutdown(std::net::Shutdown::Write).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some((head[9..12].parse().unwrap(), body.to_owned()))
    }

    pub fn get(&self, path: &str) -> Option<(u16, String)> {
        self.send(format!("GET {path} HTTP/1.1\r\nHost: box\r\n\r\n").as_bytes())
    }

    /// Waits for an answer with this status that contains the text, and returns its body.
    pub fn wait_for(&self, path: &str, status: u16, text: &str) -> String {
        eventually(DEADLINE, &format!("{path}: {status} {text}"), || {
            assert_eq!(self.process.exit_status(), None, "{}", self.process.log());
            self.get(path)
                .filter(|answer| answer.0 == status && answer.1.contains(text))
                .map(|answer| answer.1)
        })
    }

    /// Waits for a line of `/metrics`, and returns all lines.
    pub fn wait_for_sample(&self, line: &str) -> String {
        self.wait_for("/metrics", 200, &format!("\n{line}\n"))
    }
}
