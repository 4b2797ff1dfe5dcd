//! The objects of a pickle. They refer to each other by their index, because they may be shared or contain themselves.

pub(super) type Id = usize;

pub(super) enum Object<'a> {
    None,
    Bool(bool),
    Int(i64),
    /// An integer in two's complement, with its lowest byte first.
    Long(&'a [u8]),
    Float(f64),
    /// UTF-8, except for lone surrogates.
    Text(&'a [u8]),
    Bytes(&'a [u8]),
    /// A list, tuple or set.
    List(Vec<Id>),
    /// Keys and values, in turns.
    Dict(Vec<Id>),
    /// A module, and a name in it.
    Global(&'a [u8], &'a [u8]),
    /// What Python would get by calling `callable` with the tuple `args`, and setting `state`.
    Call {
        callable: Id,
        args: Id,
        state: Option<Id>,
    },
}

#[derive(Default)]
pub(super) struct Graph<'a>(pub(super) Vec<Object<'a>>);

impl<'a> Graph<'a> {
    pub(super) fn object(&self, id: Id) -> &Object<'a> {
        self.0.get(id).unwrap_or(&Object::None)
    }

    pub(super) fn items(&self, id: Id) -> Option<&[Id]> {
        if let Object::List(items) = self.object(id) { Some(items) } else { None }
    }

    pub(super) fn text(&self, id: Id) -> Option<&'a [u8]> {
        if let Object::Text(text) = self.object(id) { Some(text) } else { None }
    }

    pub(super) fn int(&self, id: Id) -> Option<i64> {
        if let Object::Int(number) = self.object(id) { Some(*number) } else { None }
    }

    pub(super) fn global(&self, id: Id) -> Option<(&'a [u8], &'a [u8])> {
        if let Object::Global(module, name) = self.object(id) { Some((module, name)) } else { None }
    }

    /// The callable and the arguments of a call.
    pub(super) fn call(&self, id: Id) -> Option<(Id, &[Id])> {
        let Object::Call { callable, args, .. } = self.object(id) else { return None };
        Some((*callable, self.items(*args)?))
    }
}
