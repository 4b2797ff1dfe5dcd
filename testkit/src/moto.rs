//! moto's server, which stands in for Amazon SQS, S3 and STS.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::{Process, Python, free_port};

/// A server of moto. It keeps everything in memory, and accepts any credentials.
#[derive(Debug)]
pub struct Moto {
    port: u16,
    process: Option<Process>,
}

impl Moto {
    /// Starts a server and waits until it listens.
    ///
    /// # Panics
    /// When it does not start.
    pub fn start() -> Self {
        let port = free_port();
        let mut command = Python::find().command();
        let process = Process::start(command.args(["-m", "moto_server", &port.to_string()]).envs(env(port)));
        process.wait_for_line("listening", Duration::from_secs(120));
        Moto { port, process: Some(process) }
    }

    /// The server on this port of 127.0.0.1.
    pub(crate) fn at(port: u16) -> Self {
        Moto { port, process: None }
    }

    /// Its port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its process.
    ///
    /// # Panics
    /// On a shared server.
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("a test that stops or kills a broker starts its own")
    }

    /// The URL of the broker.
    pub fn url(&self) -> String {
        format!("sqs://test:test@127.0.0.1:{}", self.port)
    }

    /// The variables with which a process sends all requests for AWS to this server, and reads no real credentials.
    pub fn env(&self) -> Vec<(&'static str, String)> {
        env(self.port)
    }

    /// Runs a Python script that has boto3's clients `sqs` and `s3`, and returns what it printed.
    ///
    /// # Panics
    /// When the script fails.
    pub fn boto(&self, script: &str) -> String {
        let env = self.env();
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let script = format!("import boto3\nsqs, s3 = boto3.client('sqs'), boto3.client('s3')\n{script}");
        Python::find().run(&script, &[], &env).trim_end().to_owned()
    }

    /// Starts a gateway to this server, and returns its port and its process, which prints each request.
    /// `settings` may have the files `certificate`, `key` and `client_authority` for TLS, and an IAM `policy`.
    ///
    /// # Panics
    /// When it does not start.
    pub fn gateway(&self, mut settings: serde_json::Value) -> (u16, Process) {
        let port = free_port();
        (settings["port"], settings["moto"]) = (port.into(), self.port.into());
        let process =
            Process::start(Python::find().command().args(["-m", "aws_gateway", &settings.to_string()]));
        process.wait_for_line("listening", Duration::from_secs(120));
        (port, process)
    }

    /// The number of requests so far, by the action of SQS or else the HTTP method.
    ///
    /// # Panics
    /// When the server does not answer.
    pub fn requests(&self) -> BTreeMap<String, u64> {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port)).expect("moto listens");
        socket.write_all(b"GET /requests HTTP/1.0\r\n\r\n").expect("moto reads");
        let mut response = String::new();
        socket.read_to_string(&mut response).expect("moto answers");
        let json = response.lines().find(|line| line.starts_with('{')).expect("a body");
        serde_json::from_str(json).expect("counts")
    }
}

fn env(port: u16) -> Vec<(&'static str, String)> {
    let fixed = [
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ("NO_PROXY", "127.0.0.1"),
        ("no_proxy", "127.0.0.1"),
    ];
    // As the proxy, the server also gets the requests of a client that ignores the endpoint.
    let urls = [
        "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_SQS",
        "AWS_ENDPOINT_URL_S3",
        "AWS_ENDPOINT_URL_STS",
        "HTTPS_PROXY",
        "https_proxy",
    ]
    .map(|name| (name, format!("http://127.0.0.1:{port}")));
    fixed.into_iter().map(|(name, value)| (name, value.to_owned())).chain(urls).collect()
}
