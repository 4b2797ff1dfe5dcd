use crate::elect_event::InvalidField;

/// A message or an event that was ignored; nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// It belongs to an earlier term, or was received before.
    #[error("an outdated {0} message")]
    Stale(&'static str),
    /// Only the leader may send it, and its sender neither leads nor can become the leader.
    #[error("{0} message from a node that is not the leader")]
    Stranger(&'static str),
    /// Its term is more than 1,000 ahead.
    #[error("a term that is too far ahead: {0}")]
    Term(u64),
    /// An event of an election is invalid.
    #[error(transparent)]
    Field(#[from] InvalidField),
    /// The id of an election is too long.
    #[error("an election id has {0} bytes; the limit is 1024")]
    LongId(usize),
    /// This worker is a candidate in too many undecided elections.
    #[error("too many elections are undecided")]
    TooManyElections,
}
