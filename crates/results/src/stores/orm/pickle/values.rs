//! Turns the objects of a pickle into a value. The caller puts "its pickle" before an error's text.

use celeriac_protocol::codec::{self, Accept, Serializer};
use celeriac_protocol::{Map, Value, repr};
use num_bigint::BigInt;

use super::graph::{Graph, Id, Object};
use super::times;
use crate::Saved;

/// The bytes that each value takes from the size limit, in addition to the length of its text.
const VALUE_COST: usize = 8;
/// About 4,300 digits: Python's limit for printing an integer, which takes quadratic time.
const MAX_INTEGER_BYTES: usize = 1786;
/// How much of an unknown name an error shows.
const MAX_NAME: usize = 100;

pub(super) fn value(graph: &Graph<'_>, root: Id, accept: &Accept) -> Result<Value, String> {
    Reader { graph, accept, budget: accept.max_size }.value(root, 0)
}

struct Reader<'a> {
    graph: &'a Graph<'a>,
    accept: &'a Accept,
    /// The bytes that are left of the size limit. Shared objects are copied, so a short pickle can yield a huge value.
    budget: usize,
}

impl Reader<'_> {
    fn value(&mut self, id: Id, depth: usize) -> Result<Value, String> {
        let object = self.graph.object(id);
        if depth > self.accept.max_depth {
            return Err(format!("contains itself, or has more than {} levels", self.accept.max_depth));
        }
        self.spend(VALUE_COST)?;
        if let Object::Long(bytes) | Object::Text(bytes) | Object::Bytes(bytes) = object {
            self.spend(bytes.len())?;
        }
        Ok(match object {
            Object::None => Value::Null,
            Object::Bool(flag) => Value::Bool(*flag),
            Object::Int(number) => Value::Int(*number),
            Object::Long(bytes) => self.integer(bytes)?,
            Object::Float(number) => Value::Float(*number),
            Object::Text(text) => String::from_utf8_lossy(text).into_owned().into(),
            Object::Bytes(bytes) => Value::Bytes(bytes.to_vec()),
            Object::List(items) => Value::List(self.list(items, depth)?),
            Object::Dict(entries) => self.dict(entries, depth)?.into(),
            Object::Global(..) => return Err(self.unknown(id)),
            Object::Call { callable, args, state } => {
                let args = self.graph.items(*args).unwrap_or_default();
                self.call(*callable, args, *state, depth)?.ok_or_else(|| self.unknown(*callable))?
            }
        })
    }

    fn list(&mut self, items: &[Id], depth: usize) -> Result<Vec<Value>, String> {
        items.iter().map(|item| self.value(*item, depth + 1)).collect()
    }

    /// Keys become text as in JSON.
    fn dict(&mut self, entries: &[Id], depth: usize) -> Result<Map, String> {
        let entry = |[key, value]: &[Id; 2]| {
            let key = match self.value(*key, depth + 1)? {
                Value::String(text) | Value::BigInt(text) => text,
                Value::Null => "null".to_owned(),
                Value::Bool(flag) => flag.to_string(),
                number @ (Value::Int(_) | Value::Float(_)) => repr::value(&number),
                other => return Err(format!("has a dict with a key of the type {}", other.type_name())),
            };
            Ok((key, self.value(*value, depth + 1)?))
        };
        entries.as_chunks().0.iter().map(entry).collect()
    }

    fn integer(&mut self, bytes: &[u8]) -> Result<Value, String> {
        if bytes.len() > MAX_INTEGER_BYTES {
            return Err("has an integer of more than 4300 digits".to_owned());
        }
        let number = BigInt::from_signed_bytes_le(bytes);
        Ok(i64::try_from(&number).map_or_else(|_| Value::BigInt(number.to_string()), Value::Int))
    }

    /// The value that a call stands for; `None` if it is not known.
    fn call(
        &mut self,
        callable: Id,
        args: &[Id],
        state: Option<Id>,
        depth: usize,
    ) -> Result<Option<Value>, String> {
        let (graph, depth) = (self.graph, depth + 1);
        let Some(name) = graph.global(callable) else { return Ok(None) };
        let text = |value: Value| if let Value::String(text) = value { Some(text) } else { None };
        Ok(match (name, args, state) {
            ((b"datetime", kind), _, None) => times::read(graph, kind, args),
            ((b"decimal", b"Decimal"), [digits], None) => {
                text(self.value(*digits, depth)?).map(Value::Decimal)
            }
            ((b"uuid", b"UUID"), [hex], None) => text(self.value(*hex, depth)?).map(Value::Uuid),
            ((b"uuid", b"UUID"), [], Some(state)) => self.uuid(state),
            ((b"collections", b"Counter"), [counts], None) => Some(self.value(*counts, depth)?),
            // celeriac itself pickles JSON text and saved groups as these two calls (`write.rs`).
            ((b"kombu.utils.json", b"loads"), [json], None) => {
                text(self.value(*json, depth)?).map(|json| self.json(json)).transpose()?
            }
            ((b"celery.result", b"result_from_tuple"), [tuple], None) => Some(self.value(*tuple, depth)?),
            ((b"celery.result", kind), _, None) => self.result(kind, args, depth)?,
            // `app.AsyncResult` and `app.GroupResult` are pickled so (`celery/app/base.py`, `subclass_with_self`).
            ((b"celery.app.base", b"_unpickle_appattr"), [kind, args], None) => {
                let Some((kind, args)) = graph.text(*kind).zip(graph.items(*args)) else { return Ok(None) };
                self.result(kind, args, depth)?
            }
            // The members of a group that was made of a generator (`celery/utils/functional.py`, `_regen`).
            ((b"builtins", b"list"), [items], None) => Some(self.value(*items, depth)?),
            _ => None,
        })
    }

    /// Converts an `AsyncResult` or a `GroupResult` into the format of [`Saved`]. `args` are those of `__reduce_args__`
    /// in `celery/result.py`. The backend and the parent of a result are not read.
    fn result(&mut self, kind: &[u8], args: &[Id], depth: usize) -> Result<Option<Value>, String> {
        let Some((id, others)) = args.split_first() else { return Ok(None) };
        let (Value::String(id) | Value::Uuid(id)) = self.value(*id, depth)? else { return Ok(None) };
        // `Saved` adds four values around the id: `((id, parent), members)`.
        self.spend(4 * VALUE_COST)?;
        Ok(match (kind, others) {
            (b"AsyncResult", _) => Some(Saved::result(&id)),
            (b"GroupResult", [members]) => match self.value(*members, depth)? {
                Value::List(members) => Some(Saved::group(&id, members)),
                _ => None,
            },
            _ => None,
        })
    }

    /// Reads a `uuid.UUID` from its pickled state, a dict whose first entry is `int`.
    fn uuid(&self, state: Id) -> Option<Value> {
        let Object::Dict(entries) = self.graph.object(state) else { return None };
        let [key, number] = entries.first_chunk()?;
        let number = match (self.graph.text(*key)?, self.graph.object(*number)) {
            (b"int", Object::Int(number)) => u128::try_from(*number).ok()?,
            // 128 bits take 16 bytes, and the sign may take one more.
            (b"int", Object::Long(bytes)) if bytes.len() <= 17 => {
                BigInt::from_signed_bytes_le(bytes).try_into().ok()?
            }
            _ => return None,
        };
        Some(Value::Uuid(uuid::Uuid::from_u128(number).to_string()))
    }

    fn json(&self, json: String) -> Result<Value, String> {
        let body = codec::body_of(Serializer::Json, json);
        codec::decode(&body, self.accept).map_err(|error| format!("has JSON that cannot be read: {error}"))
    }

    fn spend(&mut self, cost: usize) -> Result<(), String> {
        let left = self.budget.checked_sub(cost);
        self.budget =
            left.ok_or_else(|| format!("is too large for the limit of {} bytes", self.accept.max_size))?;
        Ok(())
    }

    fn unknown(&self, id: Id) -> String {
        let short = |name: &[u8]| String::from_utf8_lossy(name.get(..MAX_NAME).unwrap_or(name)).into_owned();
        match self.graph.global(id) {
            Some((b"datetime", b"datetime" | b"time")) => {
                "has a time that is invalid, or whose zone is neither UTC nor a fixed offset".to_owned()
            }
            Some((module, name)) => format!("needs {}.{}, which only Python has", short(module), short(name)),
            None => "has an object that only Python can create".to_owned(),
        }
    }
}
