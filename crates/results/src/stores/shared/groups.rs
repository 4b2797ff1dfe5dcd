//! Saved groups, in the format of `GroupResult.save` (`celery/result.py`).

use bytes::Bytes;
use celeriac_protocol::Value;

use crate::{Error, Settings};

pub(crate) fn encode(settings: &Settings, id: &str, results: &Value) -> Result<Bytes, Error> {
    let group = Value::Map([("result", results.clone())].into_iter().collect());
    settings.encode_value(id, &group)
}

pub(crate) fn decode(settings: &Settings, id: &str, data: Vec<u8>) -> Result<Value, Error> {
    let results = match settings.decode_value(id, data.into())? {
        Value::Map(mut fields) => fields.remove("result"),
        _ => None,
    };
    results.ok_or_else(|| Error::invalid(id, "it is not a group result"))
}
