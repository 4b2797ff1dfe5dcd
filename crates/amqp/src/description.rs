//! What the rest of celeriac knows about RabbitMQ.

use celeriac_broker::description::Extra::{
    DeadLetters, Durable, Expiry, FanoutQueues, Ledgers, Priorities, QueueLimits, QuorumQueues, Streams,
};
use celeriac_broker::description::{AppSettings, Check, Description, InvalidSetting, Parameters};

pub(crate) const SCHEMES: [&str; 4] = ["amqp", "pyamqp", "librabbitmq", "amqps"];

/// Other servers of AMQP 0.9.1 count as RabbitMQ.
pub static DESCRIPTION: Description = Description::new("RabbitMQ", &SCHEMES)
    .urls(if cfg!(feature = "tls") { &["amqp://", "amqps://"] } else { &["amqp://"] })
    .extras(&[
        Priorities,
        Expiry,
        DeadLetters,
        QuorumQueues,
        Streams,
        Durable,
        FanoutQueues,
        Ledgers,
        QueueLimits,
    ])
    .read_settings(read_settings)
    .check(Check::AmqpRights);

fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    if app.tls().is_true() {
        parameters.scheme = "amqps".to_owned();
    }
    parameters.add("heartbeat", app.heartbeat()?.unwrap_or_default().as_secs());
    if let Some(timeout) = app.connect_timeout()? {
        parameters.add("connection_timeout", timeout.as_millis());
    }
    match app.login_method().as_deref() {
        None | Some("PLAIN") => {}
        Some(method @ ("AMQPLAIN" | "EXTERNAL")) => parameters.add("auth_mechanism", method.to_lowercase()),
        Some(method) => {
            let reason = format!("expected PLAIN, AMQPLAIN or EXTERNAL, not {method}");
            return Err(InvalidSetting::new("broker_login_method", reason));
        }
    }
    parameters.add_tls("", app.tls())
}
