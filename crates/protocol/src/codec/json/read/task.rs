//! Reads the body of a task without decoding the later steps of its chain. A worker needs only the next step, and passes
//! the others on as one piece of JSON text: they are *packed*.

use super::Reader;
use crate::codec::Foreign;
use crate::{Map, Signature, Value};

/// The depth of a step in `[args, kwargs, {"chain": [step]}]`.
const STEP_DEPTH: usize = 3;

/// Reads `[args, kwargs, embed]` and [packs](Signature::packed) the steps after the next one. Values that only Python
/// can hold stay JSON text ([`Foreign::Keep`]). `None` for any other shape and for invalid JSON, for which the caller
/// falls back to [`read`](super::read) and its errors.
pub(crate) fn read_task(data: &[u8], max_depth: usize) -> Option<Value> {
    let mut reader = Reader::new(data, max_depth, Foreign::Keep).ok().filter(|_| max_depth >= STEP_DEPTH)?;
    let args = reader.after(b'[')?.value(1).ok()?;
    let kwargs = reader.after(b',')?.value(1).ok()?;
    let embed = reader.after(b',')?.embed()?;
    reader.after(b']')?.end().ok()?;
    Some(Value::List(vec![args, kwargs, embed]))
}

impl Reader<'_> {
    /// Reads this byte, or fails.
    fn after(&mut self, byte: u8) -> Option<&mut Self> {
        self.take(byte).then_some(self)
    }

    /// Reads the third item of the body, which has the calls that follow the task.
    fn embed(&mut self) -> Option<Value> {
        if self.peek() != Some(b'{') {
            return self.value(1).ok();
        }
        self.at += 1;
        let mut entries = Vec::new();
        while !self.take(b'}') {
            if !entries.is_empty() {
                self.after(b',')?;
            }
            let key = Map::key(&self.key().ok()?);
            let value = if key == "chain" && self.take(b'[') { self.steps()? } else { self.value(2).ok()? };
            entries.push((key, value));
        }
        Some(Value::Map(entries.into_iter().collect()))
    }

    /// Reads a chain after its opening bracket. Celery stores it in reverse, so the next step is its last item. All
    /// items are skipped to find that one, which is then read again; those before it become one packed item.
    fn steps(&mut self) -> Option<Value> {
        let (first, mut last, mut steps) = (self.at, self.at, Vec::new());
        if self.take(b']') {
            return Some(Value::List(steps));
        }
        self.skip(usize::MAX).ok()?;
        while self.take(b',') {
            last = self.at;
            self.skip(usize::MAX).ok()?;
        }
        if last > first {
            steps.push(Signature::packed(&self.text[first..last - 1]).into_value());
        }
        self.at = last;
        steps.push(self.value(STEP_DEPTH).ok()?);
        self.take(b']').then_some(Value::List(steps))
    }
}
