//! The attributes of spans (`opentelemetry/instrumentation/celery/utils.py`).

use celeriac_broker::Address;
use celeriac_protocol::{Map, TaskHeaders, Value, repr, time};
use celeriac_worker::RequestInfo;
use opentelemetry::KeyValue;

pub(crate) fn of_sending(headers: &TaskHeaders, address: &Address) -> Vec<KeyValue> {
    let mut attributes = common("apply_async", headers, &address.routing_key);
    attributes.push(if address.exchange.is_empty() {
        KeyValue::new("messaging.destination_kind", "queue")
    } else {
        KeyValue::new("celery.exchange", address.exchange.clone())
    });
    attributes
}

pub(crate) fn of_running(request: &RequestInfo, hostname: &str) -> Vec<KeyValue> {
    let RequestInfo { headers, properties, origin, .. } = request;
    let delivery = Map::from_iter([
        ("exchange", origin.exchange.as_str().into()),
        ("routing_key", origin.routing_key.as_str().into()),
        ("priority", Value::Int(properties.priority.unwrap_or(0).into())),
        ("redelivered", origin.redelivered.into()),
    ]);
    let texts = [
        ("celery.delivery_info", Some(repr::value(&Value::Map(delivery)))),
        ("celery.eta", headers.eta.map(time::iso)),
        ("celery.expires", headers.expires.map(time::iso)),
        // Python's instrumentation, too, prefers the sender's name to the worker's.
        ("celery.hostname", Some(headers.origin.as_deref().unwrap_or(hostname).to_owned())),
        ("celery.reply_to", properties.reply_to.clone()),
        ("messaging.conversation_id", properties.correlation_id.clone()),
    ];
    let mut attributes = common("run", headers, &origin.routing_key);
    for (key, text) in texts {
        attributes.extend(text.filter(|text| !text.is_empty()).map(|text| KeyValue::new(key, text)));
    }
    if headers.retries > 0 {
        attributes.push(KeyValue::new("celery.retries", i64::from(headers.retries)));
    }
    attributes
}

fn common(action: &'static str, headers: &TaskHeaders, routing_key: &str) -> Vec<KeyValue> {
    vec![
        KeyValue::new("celery.action", action),
        KeyValue::new("celery.task_name", headers.task.clone()),
        KeyValue::new("messaging.message.id", headers.id.clone()),
        KeyValue::new("messaging.destination", routing_key.to_owned()),
    ]
}
