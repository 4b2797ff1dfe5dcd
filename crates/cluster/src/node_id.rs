/// A worker's random name on the cluster's exchange, new at each start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// Parses the 16 lower-case hexadecimal digits that [`Display`](std::fmt::Display) writes.
    pub fn parse(text: &str) -> Option<Self> {
        let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        let is_valid = text.len() == 16 && text.bytes().all(is_hex);
        is_valid.then(|| u64::from_str_radix(text, 16).ok().map(NodeId)).flatten()
    }

    /// A name that no worker has. A broker that accepts a mandatory message for it has another receiver, such as an
    /// alternate exchange or a client that listens to all channels. A message that it accepts for the leader then does
    /// not show that a leader exists.
    #[must_use]
    pub fn nobody(self) -> Self {
        NodeId(!self.0)
    }
}

impl std::fmt::Display for NodeId {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:016x}", self.0)
    }
}
