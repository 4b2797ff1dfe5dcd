//! Turns the opcodes of a pickle into a [`Graph`], without recursion.

use std::collections::HashMap;

use super::graph::{Graph, Id, Object};
use super::opcode as op;

/// A pickle may have one opcode for this many bytes of the size limit, since a one-byte opcode can allocate dozens.
const BYTES_PER_OPCODE: usize = 4;

/// Returns all objects, and the root object. The caller puts "its pickle" before an error's text.
pub(super) fn parse(data: &[u8], max_size: usize) -> Result<(Graph<'_>, Id), String> {
    if data.len() <= max_size {
        let mut parser = Parser { rest: data, ..Parser::default() };
        for _ in 0..=max_size / BYTES_PER_OPCODE {
            let position = data.len() - parser.rest.len();
            let malformed = || format!("is malformed, or has more than data, at byte {position}");
            let [opcode] = parser.array().ok_or_else(malformed)?;
            if opcode == op::STOP {
                return Ok((parser.graph, parser.stack.pop().ok_or_else(malformed)?));
            }
            parser.step(opcode).ok_or_else(malformed)?;
        }
    }
    Err(format!("is too large for the limit of {max_size} bytes"))
}

#[derive(Default)]
struct Parser<'a> {
    rest: &'a [u8],
    graph: Graph<'a>,
    stack: Vec<Id>,
    /// The heights of the stack at each `MARK`.
    marks: Vec<usize>,
    /// Pickle's memo: the objects that later opcodes refer to by a number.
    memo: HashMap<usize, Id>,
}

impl<'a> Parser<'a> {
    /// Executes one opcode. Returns `None` if it is malformed or unsupported.
    fn step(&mut self, opcode: u8) -> Option<()> {
        match opcode {
            op::PROTO => self.number(1).filter(|version| (2..=5).contains(version)).map(drop)?,
            op::FRAME => self.take(8).map(drop)?,
            op::MARK => self.marks.push(self.stack.len()),
            op::MEMOIZE => self.remember(self.memo.len())?,
            op::BINPUT | op::LONG_BINPUT => {
                let key = self.number(if opcode == op::BINPUT { 1 } else { 4 })?;
                self.remember(key)?;
            }
            op::BINGET | op::LONG_BINGET => {
                let key = self.number(if opcode == op::BINGET { 1 } else { 4 })?;
                self.stack.push(*self.memo.get(&key)?);
            }
            op::APPEND | op::APPENDS | op::ADDITEMS => {
                let more = if opcode == op::APPEND { self.pop_last(1)? } else { self.pop_marked()? };
                let Object::List(items) = self.top()? else { return None };
                items.extend(more);
            }
            op::SETITEM | op::SETITEMS => {
                let more = if opcode == op::SETITEM { self.pop_last(2)? } else { self.pop_marked()? };
                let Object::Dict(entries) = self.top().filter(|_| more.len() % 2 == 0)? else { return None };
                entries.extend(more);
            }
            op::BUILD => {
                let new = self.stack.pop()?;
                let Object::Call { state, .. } = self.top()? else { return None };
                *state = Some(new);
            }
            _ => {
                let object = self.object(opcode)?;
                self.stack.push(self.graph.0.len());
                self.graph.0.push(object);
            }
        }
        Some(())
    }

    fn object(&mut self, opcode: u8) -> Option<Object<'a>> {
        Some(match opcode {
            op::NONE => Object::None,
            op::NEWTRUE | op::NEWFALSE => Object::Bool(opcode == op::NEWTRUE),
            op::BININT1 => Object::Int(u8::from_le_bytes(self.array()?).into()),
            op::BININT2 => Object::Int(u16::from_le_bytes(self.array()?).into()),
            op::BININT => Object::Int(i32::from_le_bytes(self.array()?).into()),
            op::LONG1 => Object::Long(self.counted(1)?),
            op::LONG4 => Object::Long(self.counted(4)?),
            op::BINFLOAT => Object::Float(f64::from_be_bytes(self.array()?)),
            op::SHORT_BINUNICODE => Object::Text(self.counted(1)?),
            op::BINUNICODE => Object::Text(self.counted(4)?),
            op::SHORT_BINBYTES => Object::Bytes(self.counted(1)?),
            op::BINBYTES => Object::Bytes(self.counted(4)?),
            op::BYTEARRAY8 => Object::Bytes(self.counted(8)?),
            op::EMPTY_LIST | op::EMPTY_TUPLE | op::EMPTY_SET => Object::List(Vec::new()),
            op::TUPLE1 => Object::List(self.pop_last(1)?),
            op::TUPLE2 => Object::List(self.pop_last(2)?),
            op::TUPLE3 => Object::List(self.pop_last(3)?),
            op::TUPLE | op::FROZENSET => Object::List(self.pop_marked()?),
            op::EMPTY_DICT => Object::Dict(Vec::new()),
            op::GLOBAL => Object::Global(self.line()?, self.line()?),
            op::STACK_GLOBAL => {
                let (name, module) = (self.stack.pop()?, self.stack.pop()?);
                Object::Global(self.graph.text(module)?, self.graph.text(name)?)
            }
            op::REDUCE | op::NEWOBJ => {
                let (args, callable) = (self.stack.pop()?, self.stack.pop()?);
                match (self.graph.global(callable), self.graph.items(args)?) {
                    // These count as dicts, whose entries `SETITEMS` adds later. A default factory is ignored.
                    (Some((b"collections", b"OrderedDict")), [])
                    | (Some((b"collections", b"defaultdict")), [] | [_]) => Object::Dict(Vec::new()),
                    _ => Object::Call { callable, args, state: None },
                }
            }
            _ => return None,
        })
    }

    fn remember(&mut self, key: usize) -> Option<()> {
        self.memo.insert(key, *self.stack.last()?);
        Some(())
    }

    fn top(&mut self) -> Option<&mut Object<'a>> {
        self.graph.0.get_mut(*self.stack.last()?)
    }

    fn pop_last(&mut self, count: usize) -> Option<Vec<Id>> {
        let start = self.stack.len().checked_sub(count)?;
        Some(self.stack.drain(start..).collect())
    }

    fn pop_marked(&mut self) -> Option<Vec<Id>> {
        let mark = self.marks.pop()?;
        self.pop_last(self.stack.len().checked_sub(mark)?)
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    /// An unsigned number of `width` bytes.
    fn number(&mut self, width: usize) -> Option<usize> {
        let number = self.take(width)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte));
        number.try_into().ok()
    }

    /// Reads a length of `width` bytes, and then that many bytes.
    fn counted(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.number(width)?;
        self.take(length)
    }

    fn line(&mut self) -> Option<&'a [u8]> {
        let line = self.take(self.rest.iter().position(|byte| *byte == b'\n')?)?;
        self.take(1).map(|_| line)
    }
}
