//! One server of moto for all tests, each with a prefix of its own.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::conformance::Fixture;
use celeriac_broker::{
    Address, BrokerUrl, Connection, Delivery, Event, Inbox, Prefetch, Session, Subscription, Transport,
};
use celeriac_protocol::Message;
use celeriac_sqs::SqsTransport;
pub use celeriac_testkit::moto;

pub const DEADLINE: Duration = Duration::from_secs(120);
/// On a busy machine, a timeout would repeat a request that has had its effect.
pub const LONG_TIMEOUT: &str = "client-config.read_timeout=100";

pub struct Namespace {
    pub prefix: String,
    options: String,
}

impl Namespace {
    pub fn new(options: &str) -> Self {
        Namespace { prefix: uuid::Uuid::new_v4().simple().to_string(), options: options.to_owned() }
    }

    pub async fn connect(&self) -> Arc<dyn Connection> {
        self.transport().connect().await.unwrap()
    }

    /// Runs a script in which `url` is that of the queue `q`.
    pub fn boto(&self, script: &str) -> String {
        moto().boto(&format!("url = sqs.get_queue_url(QueueName='{}q')['QueueUrl']\n{script}", self.prefix))
    }
}

impl Fixture for Namespace {
    fn transport(&self) -> Arc<dyn Transport> {
        let Namespace { prefix, options } = self;
        transport(&format!(
            "{}?region=us-east-1&wait_time_seconds=1&queue_name_prefix={prefix}&{LONG_TIMEOUT}\
             &s3_endpoint_url=http://127.0.0.1:{}&{options}",
            moto().url(),
            moto().port()
        ))
    }

    fn load(&self, usual: usize) -> usize {
        usual / 20
    }
}

pub fn transport(url: &str) -> Arc<dyn Transport> {
    Arc::new(SqsTransport::new(BrokerUrl::parse(url).unwrap()).unwrap())
}

pub fn message(body: &str) -> Message {
    Message { body: body.to_owned().into(), ..Message::default() }
}

pub async fn send(connection: &Arc<dyn Connection>, queue: &str, body: &str) {
    connection.publish(&Address::queue(queue), message(body)).await.unwrap();
}

pub async fn consume(connection: &Arc<dyn Connection>, queue: &str, limit: u16) -> (Arc<dyn Session>, Inbox) {
    let (session, inbox) = connection.open_session(Prefetch::Session(limit)).await.unwrap();
    session.subscribe(&Subscription::new(queue)).await.unwrap();
    (session, inbox)
}

pub async fn next(inbox: &mut Inbox) -> Delivery {
    match tokio::time::timeout(DEADLINE, inbox.recv()).await {
        Ok(Some(Event::Delivery(delivery))) => delivery,
        other => panic!("no delivery but {other:?}"),
    }
}
