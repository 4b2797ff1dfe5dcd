use super::{DecodeError, PICKLE, Serializer, UnknownSerializer, check_included};

pub(super) const DEFAULT_SIZE: usize = 64 << 20;

/// Which content types may be decoded, and how large and deep their content may be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accept {
    content_types: Vec<String>,
    /// The maximum size of a body in bytes, before and after decompression. The default is 64 MiB, and 1 GiB for
    /// the tasks of a worker.
    pub max_size: usize,
    /// The maximum depth of nested lists and dicts. The default is 128; decoding is recursive, so thousands
    /// of levels need a large stack.
    pub max_depth: usize,
    pub(crate) foreign: Foreign,
}

/// What becomes of JSON that Python reads and [`Value`](crate::Value) cannot hold: a type that the app has registered
/// with kombu, text with a lone surrogate, an integer of more than 4300 digits, or nesting beyond the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Foreign {
    /// It is an error, except that a lone surrogate becomes U+FFFD. This is the default, for values that Rust uses.
    Refuse,
    /// It stays [JSON text](crate::Value::as_verbatim), for values that Rust passes on.
    Keep,
    /// A registered type becomes its dict, a lone surrogate U+FFFD, and the rest text, for values that Rust shows.
    Approximate,
    /// Like `Refuse`, but a registered type becomes its dict. A program's own data may have that form too.
    Dict,
}

impl Accept {
    /// Accepts these serializers, by name or content type, as in the setting `accept_content`.
    ///
    /// `pickle` is a valid name: [`allows`](Accept::allows) then returns true, but [`decode`](super::decode)
    /// still cannot read it.
    ///
    /// # Errors
    /// When a name is unknown. Content types are not checked (`kombu.serialization.prepare_accept_content`).
    pub fn new<I>(names: I) -> Result<Self, UnknownSerializer>
    where
        I: IntoIterator<Item: AsRef<str>>,
    {
        let content_type = |name: I::Item| match name.as_ref() {
            "pickle" => Ok(PICKLE.to_owned()),
            content_type if content_type.contains('/') => Ok(content_type.to_owned()),
            name => Serializer::from_name(name)
                .map(|serializer| serializer.content_type().to_owned())
                .ok_or_else(|| UnknownSerializer(name.to_owned())),
        };
        let content_types = names.into_iter().map(content_type).collect::<Result<_, _>>()?;
        Ok(Accept { content_types, max_size: DEFAULT_SIZE, max_depth: 128, foreign: Foreign::Refuse })
    }

    /// The same types and limits, with this treatment of values that only Python has.
    #[must_use]
    pub fn with_foreign(&self, foreign: Foreign) -> Self {
        Accept { foreign, ..self.clone() }
    }

    /// A copy with the size limit for tasks: 1 GiB, twice the largest message of RabbitMQ and Redis.
    #[must_use]
    pub fn for_tasks(&self) -> Self {
        Accept { max_size: 1 << 30, ..self.clone() }
    }

    /// A copy limited to the default size, for messages that are decoded whole on receipt, such as control commands.
    #[must_use]
    pub fn for_commands(&self) -> Self {
        Accept { max_size: self.max_size.min(DEFAULT_SIZE), ..self.clone() }
    }

    /// Whether content of this type is accepted.
    pub fn allows(&self, content_type: &str) -> bool {
        // kombu's `TRUSTED_CONTENT`; no content type means `application/data`.
        matches!(content_type, "" | "application/data" | "application/text") || self.names(content_type)
    }

    /// Whether `accept_content` lists this type. Unlike [`allows`](Accept::allows), this is true for `application/data`
    /// only if it is listed, as it is for `auth`, Celery's serializer that signs messages.
    pub fn names(&self, content_type: &str) -> bool {
        let content_type = if content_type.is_empty() { "application/data" } else { content_type };
        self.content_types.iter().any(|accepted| accepted == content_type)
    }

    /// Returns an error unless content of this type is accepted.
    ///
    /// # Errors
    /// [`DecodeError::NotAccepted`].
    pub fn check(&self, content_type: &str) -> Result<(), DecodeError> {
        if self.allows(content_type) {
            return Ok(());
        }
        let mut accepted = self.content_types.join(", ");
        // If the build lacks the serializer, the error says so, since changing `accept_content` would not be enough.
        if let Err(reason) = check_included(content_type) {
            accepted += &format!(", and {reason}");
        }
        Err(DecodeError::NotAccepted { content_type: content_type.to_owned(), accepted })
    }
}

/// Only JSON, as in Celery.
impl Default for Accept {
    fn default() -> Self {
        let content_types = vec![Serializer::Json.content_type().to_owned()];
        Accept { content_types, max_size: DEFAULT_SIZE, max_depth: 128, foreign: Foreign::Refuse }
    }
}
