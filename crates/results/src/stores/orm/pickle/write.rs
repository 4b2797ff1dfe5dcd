//! Writes values as pickles of protocol 4.

use celeriac_protocol::Value;
use num_bigint::BigInt;

use super::{opcode as op, times};

/// The pickle of a value. The error names what Python could not load.
pub(in crate::stores::orm) fn write(value: &Value) -> Result<Vec<u8>, String> {
    pickle(|writer| writer.value(value))
}

/// The pickle of a `GroupResult`, from its `as_tuple()` form. When Python loads it, it gets the current app's backend.
pub(in crate::stores::orm) fn write_group(group: &Value) -> Result<Vec<u8>, String> {
    pickle(|writer| writer.call("celery.result", "result_from_tuple", |writer| writer.value(group)))
}

fn pickle(content: impl FnOnce(&mut Writer) -> Result<(), String>) -> Result<Vec<u8>, String> {
    let mut writer = Writer(vec![op::PROTO, 4]);
    content(&mut writer)?;
    writer.0.push(op::STOP);
    Ok(writer.0)
}

struct Writer(Vec<u8>);

impl Writer {
    fn value(&mut self, value: &Value) -> Result<(), String> {
        let invalid = || format!("{value:?} is not a valid {}", value.type_name());
        // A value that Rust cannot represent is held as JSON text. Python decodes that when it loads the pickle.
        if let Some(json) = value.as_verbatim() {
            return self.call("kombu.utils.json", "loads", |writer| writer.text(json));
        }
        match value {
            Value::Null => self.0.push(op::NONE),
            Value::Bool(flag) => self.0.push(if *flag { op::NEWTRUE } else { op::NEWFALSE }),
            Value::Int(number) => self.integer(*number)?,
            Value::BigInt(digits) => {
                let number: BigInt = digits.parse().map_err(|_| invalid())?;
                self.counted(op::LONG4, &number.to_signed_bytes_le())?;
            }
            Value::Float(number) => {
                self.0.push(op::BINFLOAT);
                self.0.extend(number.to_be_bytes());
            }
            Value::String(text) => self.text(text)?,
            Value::Bytes(bytes) => self.counted(op::BINBYTES, bytes)?,
            Value::List(items) => {
                self.0.extend([op::EMPTY_LIST, op::MARK]);
                items.iter().try_for_each(|item| self.value(item))?;
                self.0.push(op::APPENDS);
            }
            Value::Map(entries) => {
                self.0.extend([op::EMPTY_DICT, op::MARK]);
                entries
                    .iter()
                    .try_for_each(|(key, value)| self.text(key).and_then(|()| self.value(value)))?;
                self.0.push(op::SETITEMS);
            }
            Value::DateTime(_) | Value::Date(_) | Value::Time(_) => {
                let (state, offset) = times::state(value).ok_or_else(invalid)?;
                self.call("datetime", value.type_name(), |writer| {
                    writer.counted(op::BINBYTES, &state)?;
                    offset.map_or(Ok(()), |seconds| writer.zone(seconds))
                })?;
            }
            Value::Decimal(digits) => self.call("decimal", "Decimal", |writer| writer.text(digits))?,
            Value::Uuid(hex) => self.call("uuid", "UUID", |writer| writer.text(hex))?,
        }
        Ok(())
    }

    /// Writes `timezone(timedelta(0, seconds, 0))`.
    fn zone(&mut self, seconds: i32) -> Result<(), String> {
        let delta =
            |writer: &mut Self| [0, seconds, 0].into_iter().try_for_each(|part| writer.integer(part.into()));
        self.call("datetime", "timezone", |writer| writer.call("datetime", "timedelta", delta))
    }

    /// Writes the call `module.name(...)`, whose arguments `args` writes.
    fn call(
        &mut self,
        module: &str,
        name: &str,
        args: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.0.push(op::GLOBAL);
        self.0.extend(format!("{module}\n{name}\n").bytes());
        self.0.push(op::MARK);
        args(self)?;
        self.0.extend([op::TUPLE, op::REDUCE]);
        Ok(())
    }

    fn integer(&mut self, number: i64) -> Result<(), String> {
        let Ok(small) = i32::try_from(number) else { return self.counted(op::LONG4, &number.to_le_bytes()) };
        self.0.push(op::BININT);
        self.0.extend(small.to_le_bytes());
        Ok(())
    }

    fn text(&mut self, text: &str) -> Result<(), String> {
        self.counted(op::BINUNICODE, text.as_bytes())
    }

    /// Writes an opcode, the length of `bytes` in four bytes, and `bytes`.
    fn counted(&mut self, opcode: u8, bytes: &[u8]) -> Result<(), String> {
        let length = i32::try_from(bytes.len()).map_err(|_| "a value is larger than 2 GB".to_owned())?;
        self.0.push(opcode);
        self.0.extend(length.to_le_bytes());
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}
