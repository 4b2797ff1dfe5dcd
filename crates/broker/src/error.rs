//! The error of all brokers.

/// An error of a broker or of the connection to it.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// The broker cannot be reached. Nothing was sent.
    #[error("cannot connect to {broker}: {reason}")]
    Connect {
        /// The broker's URL, without its password.
        broker: String,
        /// The message of the operating system or of the broker.
        reason: String,
    },
    /// The broker refuses the user, the password or the virtual host, or access to one queue or exchange.
    /// Trying again does not help, except when another connection has the queue exclusively, or Redis refuses a login.
    /// An open connection stays open.
    #[error("access to {broker} was refused: {reason}")]
    AccessRefused {
        /// The broker's URL, without its password.
        broker: String,
        /// The message of the broker.
        reason: String,
    },
    /// The connection or channel was lost. Unconfirmed messages may or may not have arrived, and all
    /// unsettled deliveries are delivered again.
    #[error("connection to broker lost: {0}")]
    Lost(String),
    /// A queue or exchange exists with other arguments. Nothing was changed.
    #[error("already declared with different arguments: {0}")]
    Precondition(String),
    /// A queue or exchange does not exist. Nothing was changed.
    #[error("not found: {0}")]
    NotFound(String),
    /// The broker received the message but could not store it (a negative confirm, a full queue).
    #[error("the broker did not accept the message: {0}")]
    NotAccepted(String),
    /// The message exceeds the broker's limit. Nothing was published, and trying again does not help.
    #[error("a message of {size} bytes is larger than the broker's limit of {limit} bytes")]
    TooLarge {
        /// The size of the message's body in bytes.
        size: usize,
        /// The broker's limit in bytes.
        limit: usize,
    },
    /// The transport does not support this.
    #[error("the {transport} transport cannot {what}")]
    Unsupported {
        /// The transport's name.
        transport: &'static str,
        /// The unsupported operation, as an infinitive.
        what: &'static str,
    },
    /// The file of the embedded broker cannot be read or written. Nothing was changed.
    #[error("broker storage: {0}")]
    Storage(String),
}

/// The prefix of the reason by which [`Error::is_recoverable`] recognizes [`Error::login_failed`]. It is no variant or
/// field of its own, because programs match on those, and a new one would change what their patterns catch.
const LOGIN_FAILED: &str = "the login failed: ";
/// The prefix that marks [`Error::unfit`] in the same way.
const UNFIT: &str = "it cannot be encoded: ";

impl Error {
    /// The refusal of a message for its own content, so that no other attempt helps.
    #[doc(hidden)]
    pub fn unfit(reason: impl std::fmt::Display) -> Self {
        Error::NotAccepted(format!("{UNFIT}{reason}"))
    }

    /// A refused login that counts as recoverable, because kombu retries it too.
    #[doc(hidden)]
    pub fn login_failed(broker: &str, reason: &str) -> Self {
        Error::AccessRefused { broker: broker.to_owned(), reason: format!("{LOGIN_FAILED}{reason}") }
    }

    /// The end of a connection whose broker has lost its data, and with it all deliveries.
    #[doc(hidden)]
    pub fn data_loss() -> Self {
        Error::Lost("Redis has lost its data".to_owned())
    }

    #[doc(hidden)]
    pub fn is_data_loss(&self) -> bool {
        *self == Self::data_loss()
    }

    /// Whether connecting again and repeating the operation may help.
    pub fn is_recoverable(&self) -> bool {
        matches!(self, Error::Connect { .. } | Error::Lost(_) | Error::Storage(_))
            || matches!(self, Error::NotAccepted(reason) if !reason.starts_with(UNFIT))
            || matches!(self, Error::AccessRefused { reason, .. } if reason.starts_with(LOGIN_FAILED))
    }
}
