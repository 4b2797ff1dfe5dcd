//! The body of a task message: `[args, kwargs, embed]`. One item of a chain may be *packed*: it holds the undecoded JSON
//! of all steps after the next one.

use super::error::{TaskError, invalid};
use crate::codec::{self, Accept, Compression, DecodeError, EncodeError, Foreign, Node, Serializer, json};
use crate::{EncodedBody, Map, Signature, Value};

/// How many levels of packed steps are decoded: the default of 128, less the body and `embed`. Deeper ones stay text.
const PACKED_DEPTH: usize = 126;

/// The arguments of a task, and the calls that follow it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Body {
    /// Positional arguments.
    pub args: Vec<Value>,
    /// Keyword arguments.
    pub kwargs: Map,
    /// The calls that follow it.
    pub embed: Embed,
}

/// The calls that follow a task: the third item of the body in protocol 2.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Embed {
    /// Called with the result when it succeeds (`link`).
    pub callbacks: Vec<Signature>,
    /// Called when it fails (`link_error`).
    pub errbacks: Vec<Signature>,
    /// The rest of the chain in reverse order: the next call is the *last* item.
    pub chain: Vec<Signature>,
    /// The body of the chord, if this task is in a chord's header.
    pub chord: Option<Signature>,
}

impl Embed {
    /// A chain from [`EncodedBody::decode_lazily`] with all its steps decoded. Items that are no signatures are left out.
    pub fn unpack(chain: Vec<Signature>) -> Vec<Signature> {
        let mut steps = Vec::with_capacity(chain.len());
        for step in chain {
            let list = step.as_packed().map(|json| format!("[{json}]"));
            match list.map(|list| json::read(list.as_bytes(), PACKED_DEPTH, Foreign::Keep)) {
                Some(Ok(Value::List(items))) => {
                    steps.extend(items.into_iter().flat_map(Signature::from_value))
                }
                _ => steps.push(step),
            }
        }
        steps
    }
}

impl Body {
    /// The body of protocol 2: `[args, kwargs, embed]`.
    ///
    /// # Errors
    /// When the serializer does not support a value.
    pub fn encode(
        &self,
        serializer: Serializer,
        compression: Option<Compression>,
    ) -> Result<EncodedBody, EncodeError> {
        let item = |signature: &Signature| {
            signature.as_packed().map_or_else(|| signature.clone().into_value(), Value::verbatim)
        };
        let list = |signatures: &[Signature]| {
            if signatures.is_empty() {
                Value::Null
            } else {
                Value::List(signatures.iter().map(item).collect())
            }
        };
        // Packed steps are JSON text, so other serializers need them decoded.
        let unpacked = (serializer != Serializer::Json).then(|| Embed::unpack(self.embed.chain.clone()));
        let mut embed = Map::with_capacity(4);
        embed.insert("callbacks", list(&self.embed.callbacks));
        embed.insert("errbacks", list(&self.embed.errbacks));
        embed.insert("chain", list(unpacked.as_ref().unwrap_or(&self.embed.chain)));
        embed.insert("chord", self.embed.chord.clone().map_or(Value::Null, Signature::into_value));
        let parts = [Node::List(&self.args), Node::Map(&self.kwargs), Node::Map(&embed)];
        codec::encode_node(Node::Parts(&parts), serializer, compression)
    }
}

impl EncodedBody {
    /// Decodes the body of a task of protocol 2. [`Accept::with_foreign`] decides what becomes of arguments that only
    /// Python can hold. The calls that follow are only passed on, so such values [stay JSON](Foreign::Keep) in them.
    ///
    /// # Errors
    /// When its content type is not accepted, it cannot be decoded, or it is not `[args, kwargs, embed]`.
    pub fn decode(&self, accept: &Accept) -> Result<Body, TaskError> {
        Body::from_value(codec::decode_with(self, accept, Foreign::Keep)?, accept)
    }

    /// Like [`decode`](Self::decode), for a worker that only passes on the steps after the next one. In JSON, they stay
    /// text, and one item of [`Embed::chain`] stands for all of them. [`Body::encode`] writes them again, and
    /// [`Embed::unpack`] decodes them.
    ///
    /// # Errors
    /// Those of [`decode`](Self::decode).
    pub fn decode_lazily(&self, accept: &Accept) -> Result<Body, TaskError> {
        let read = |data: &[u8]| {
            json::read_task(data, accept.max_depth)
                .map_or_else(|| json::read(data, accept.max_depth, Foreign::Keep), Ok)
        };
        Body::from_value(codec::decode_by(self, accept, read)?, accept)
    }
}

impl Body {
    fn from_value(value: Value, accept: &Accept) -> Result<Body, TaskError> {
        let shape = || TaskError::Invalid("the body must be [args, kwargs, embed]".to_owned());
        let Value::List(items) = value else { return Err(shape()) };
        let Ok([mut args, mut kwargs, embed]) = <[Value; 3]>::try_from(items) else { return Err(shape()) };
        // Decoding has kept such values as text in the arguments too. These are one level deep in the body.
        if accept.foreign != Foreign::Keep {
            for arguments in [&mut args, &mut kwargs] {
                arguments.read_verbatim(accept.max_depth.saturating_sub(1), accept.foreign).map_err(
                    |error| match error {
                        DecodeError::TooDeep { .. } => DecodeError::TooDeep { limit: accept.max_depth },
                        other => other,
                    },
                )?;
            }
        }
        let (args, kwargs) = arguments(args, kwargs)?;
        let embed = match embed {
            value if !value.is_true() => Embed::default(),
            Value::Map(mut embed) => {
                let mut take = |key: &str| embed.remove(key).unwrap_or_default();
                Embed {
                    callbacks: signatures("callbacks", take("callbacks"))?,
                    errbacks: signatures("errbacks", take("errbacks"))?,
                    chain: signatures("chain", take("chain"))?,
                    chord: signature("chord", take("chord"))?,
                }
            }
            other => return Err(invalid("embed", "dict", &other)),
        };
        Ok(Body { args, kwargs, embed })
    }
}

pub(super) fn arguments(args: Value, kwargs: Value) -> Result<(Vec<Value>, Map), TaskError> {
    let args = match args {
        Value::Null => Vec::new(),
        Value::List(args) => args,
        other => return Err(invalid("args", "list", &other)),
    };
    match kwargs {
        Value::Null => Ok((args, Map::new())),
        Value::Map(kwargs) => Ok((args, kwargs)),
        other => Err(invalid("kwargs", "dict", &other)),
    }
}

pub(super) fn signature(field: &str, value: Value) -> Result<Option<Signature>, TaskError> {
    if value.is_null() {
        return Ok(None);
    }
    Signature::from_value(value).map(Some).map_err(|error| TaskError::Invalid(format!("{field}: {error}")))
}

pub(super) fn signatures(field: &str, value: Value) -> Result<Vec<Signature>, TaskError> {
    let items = match value {
        Value::Null => return Ok(Vec::new()),
        Value::List(items) => items,
        // A single signature is valid, too, as by Celery's `maybe_list`.
        single => vec![single],
    };
    items
        .into_iter()
        .map(Signature::from_value)
        .collect::<Result<_, _>>()
        .map_err(|error| TaskError::Invalid(format!("{field}: {error}")))
}
