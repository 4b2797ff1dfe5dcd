//! The programs in `examples/` print what they promise. `cargo xtask tutorial` runs the tutorial's, which needs sqlx.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use celeriac_testkit::{Process, Signal, eventually, example_bin};

const TIMEOUT: Duration = Duration::from_secs(60);

fn start(example: &str) -> Process {
    Process::start(&Command::new(example_bin(example)))
}

/// Waits for a successful end, and returns the output.
fn finish(process: &Process) -> String {
    assert!(process.wait(TIMEOUT).success(), "{}", process.log());
    assert_eq!(process.stderr(), "");
    process.stdout()
}

fn output(example: &str) -> String {
    finish(&start(example))
}

fn request(address: &str, method_and_path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "{method_and_path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn state() {
    let output = output("state");
    let (missing, greetings) = output.split_once('\n').unwrap();
    assert!(missing.contains("the task state.greet takes State<state::Visits>"), "{missing}");
    assert_eq!(greetings, "state.greet: Ada is visitor 1\nstate.greet: Grace is visitor 2\n");
}

#[test]
fn errors() {
    let output = output("errors");
    let charges = "charging 500, attempt 1\ncharging 500, attempt 2\ncharged 500\n\
                   charging 50000, attempt 1\nBankError: the card is declined\n";
    assert!(output.starts_with(charges), "{output}");
    assert!(
        output.contains("caused by: invalid digit") && output.contains("ten is not an amount"),
        "{output}"
    );
}

#[test]
fn middleware() {
    let expected = "commit [\"withdraw 30\"]\nroll back [\"withdraw 500\"]: the balance is too low\n";
    assert_eq!(output("middleware"), expected);
}

#[test]
fn workflows() {
    assert_eq!(output("workflows"), "chain: 16\ngroup: [0, 2, 4, 6]\nnested: 7\nreplaced: 21\n");
}

#[test]
fn chords() {
    assert_eq!(output("chords"), "the sum of 100 squares is 338350\n");
}

#[test]
fn testing() {
    assert_eq!(output("testing"), "reminded Ada after 4 days and 2 attempts\n");
}

#[test]
fn embedding() {
    let service = start("embedding");
    let line = service.wait_for_line("listening on", TIMEOUT);
    let address = line.split_once("http://").unwrap().1.trim();
    eventually(TIMEOUT, "the worker is ready", || {
        request(address, "GET /health").starts_with("HTTP/1.1 200").then_some(())
    });
    assert!(request(address, "GET /metrics").contains("celeriac_worker_ready 1"));
    assert!(request(address, "POST /naps").starts_with("HTTP/1.1 202"));

    service.wait_for_line("the nap begins", TIMEOUT);
    service.signal(Signal::INT);
    let output = finish(&service);
    assert!(output.ends_with("the nap is over\nstopped\n"), "{output}");
}
