//! The emulators of Google Pub/Sub and Amazon SQS.

use celeriac_testkit::{Moto, Process, Pubsub, Python};

const PUBSUB_ADMIN: &str = include_str!("cloud/pubsub_admin.py");
const DELETE_ON_SQS: &str = "sqs.delete_queue(QueueUrl=sqs.get_queue_url(QueueName='celery')['QueueUrl'])";

/// An emulator of one's own.
pub enum Cloud {
    Pubsub(Pubsub),
    Sqs(Moto),
}

impl Cloud {
    /// The names on the command line.
    pub const NAMES: [&'static str; 2] = ["pubsub", "sqs"];

    /// Starts one of [`NAMES`](Self::NAMES). It panics if that is not installed.
    pub fn start(name: &str) -> Self {
        match name {
            "sqs" => Cloud::Sqs(Moto::start()),
            _ => Cloud::Pubsub(Pubsub::start().expect("the emulator of Pub/Sub is installed")),
        }
    }

    /// Its name in a table.
    pub fn title(&self) -> &'static str {
        match self {
            Cloud::Pubsub(_) => "Pub/Sub",
            Cloud::Sqs(_) => "SQS",
        }
    }

    pub fn port(&self) -> u16 {
        match self {
            Cloud::Pubsub(server) => server.port(),
            Cloud::Sqs(server) => server.port(),
        }
    }

    pub fn process(&self) -> &Process {
        match self {
            Cloud::Pubsub(server) => server.process(),
            Cloud::Sqs(server) => server.process(),
        }
    }

    /// The URL for a client that uses this port. It also needs [`env`](Self::env).
    pub fn url(&self, port: u16) -> String {
        match self {
            Cloud::Pubsub(_) => "gcpubsub://projects/test".to_owned(),
            Cloud::Sqs(_) => format!("sqs://test:test@127.0.0.1:{port}"),
        }
    }

    /// The variables that keep a client away from the real service.
    pub fn env(&self, port: u16) -> Vec<(&'static str, String)> {
        match self {
            Cloud::Pubsub(_) => Pubsub::env(port),
            Cloud::Sqs(server) => server.env(),
        }
    }

    /// Has the broker mark messages that it delivers again. SQS always does.
    pub fn mark_redeliveries(&self) {
        if let Cloud::Pubsub(_) = self {
            self.administer("count-deliveries");
        }
    }

    /// Deletes the queue with its tasks.
    pub fn delete_queue(&self) {
        match self {
            Cloud::Pubsub(_) => self.administer("delete"),
            Cloud::Sqs(server) => server.boto(DELETE_ON_SQS),
        };
    }

    fn administer(&self, command: &str) -> String {
        let env = self.env(self.port());
        let env: Vec<_> = env.iter().map(|(name, value)| (*name, value.as_str())).collect();
        Python::find().run(PUBSUB_ADMIN, &[command], &env)
    }
}
