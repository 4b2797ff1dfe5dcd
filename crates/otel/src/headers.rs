//! Carries the context of a trace in the headers of a task message.

use celeriac_protocol::{Map, Value};
use opentelemetry::propagation::{Extractor, Injector};
use opentelemetry::{Context, global};

pub(crate) fn inject(context: &Context, headers: &mut Map) {
    global::get_text_map_propagator(|propagator| propagator.inject_context(context, &mut Writer(headers)));
}

/// The sender's context. It is empty if the headers have none, or an invalid one.
pub(crate) fn extract(headers: &Map) -> Context {
    global::get_text_map_propagator(|propagator| {
        propagator.extract_with_context(&Context::new(), &Reader(headers))
    })
}

struct Writer<'a>(&'a mut Map);

impl Injector for Writer<'_> {
    fn set(&mut self, key: &str, value: String) {
        self.0.insert(key.to_owned(), value);
    }
}

struct Reader<'a>(&'a Map);

impl Extractor for Reader<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).and_then(Value::as_str)
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().map(|(key, _)| key).collect()
    }
}
