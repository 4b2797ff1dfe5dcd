/// Why a result store could not do what was asked.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// The store could not be reached, or the connection was lost. The result may or may not have been
    /// stored.
    #[error("result store {store}: {reason}")]
    Unavailable {
        /// The store's URL, without its password.
        store: String,
        /// What happened.
        reason: String,
    },
    /// The stored data is not a valid result.
    #[error("result of {id} cannot be read: {reason}")]
    Invalid {
        /// The task's id.
        id: String,
        /// What is wrong with the data.
        reason: String,
    },
    /// The result cannot be encoded. Nothing was stored.
    #[error("result of {id} cannot be encoded: {reason}")]
    Encode {
        /// The task's id.
        id: String,
        /// What is wrong with the result.
        reason: String,
    },
    /// The URL is invalid, or no store accepts it.
    #[error("result store {url}: {reason}")]
    Url {
        /// The URL, without its password.
        url: String,
        /// What is wrong with the URL, and what is valid.
        reason: String,
    },
    /// A result was requested, but no store is configured (`celery/backends/base.py`, `DisabledBackend`).
    #[error("No result backend is configured. Please see the documentation for more information.")]
    Disabled,
    /// This store does not support the operation.
    #[error("the {store} result store cannot {what}")]
    Unsupported {
        /// The store's name.
        store: &'static str,
        /// The operation, as an infinitive.
        what: &'static str,
    },
}

impl Error {
    /// Whether another attempt may succeed.
    pub fn is_recoverable(&self) -> bool {
        matches!(self, Error::Unavailable { .. })
    }

    pub(crate) fn unavailable(store: impl Into<String>, reason: impl ToString) -> Self {
        Error::Unavailable { store: store.into(), reason: reason.to_string() }
    }

    pub(crate) fn invalid(id: &str, reason: impl ToString) -> Self {
        Error::Invalid { id: id.to_owned(), reason: reason.to_string() }
    }

    pub(crate) fn encode(id: &str, reason: impl ToString) -> Self {
        Error::Encode { id: id.to_owned(), reason: reason.to_string() }
    }

    /// The error of operations on a store that was closed.
    pub(crate) fn closed(store: impl Into<String>) -> Self {
        Self::unavailable(store, "it was closed")
    }
}
