//! libpq's `require_auth`: the ways in which a server may ask for a login.

use std::io;

/// The methods, with the codes of their `Authentication` messages. 10 is SASL, which without OAuth can only be SCRAM.
const METHODS: [(&str, Option<u32>); 7] = [
    ("none", Some(0)),
    ("password", Some(3)),
    ("md5", Some(5)),
    ("gss", Some(7)),
    ("sspi", Some(9)),
    ("scram-sha-256", Some(10)),
    ("oauth", None),
];
/// The bytes at the start of such a message: one for its type, four for its length, and four for its code.
const HEAD: usize = 9;

/// Checks the server's first message, before the driver answers it. The default allows all.
#[derive(Clone, Default)]
pub(crate) struct Methods {
    /// The codes of the allowed methods; `None` if all are allowed, or the check has passed.
    allowed: Option<Vec<u32>>,
    head: Vec<u8>,
}

impl Methods {
    pub(crate) fn read(list: &str) -> Result<Self, String> {
        let is_negated = list.starts_with('!');
        let names = list.split(',').map(|name| if is_negated { name.strip_prefix('!') } else { Some(name) });
        let names = names.map(|name| name.filter(|name| METHODS.iter().any(|(known, _)| known == name)));
        let names: Vec<_> = names.collect::<Option<_>>().ok_or_else(|| {
            let known = METHODS.map(|(name, _)| name).join(", ");
            format!("require_auth must list some of {known}, all with a ! or all without, not {list:?}")
        })?;
        let allowed = METHODS.iter().filter(|(name, _)| names.contains(name) != is_negated);
        Ok(Methods { allowed: Some(allowed.filter_map(|(_, code)| *code).collect()), head: Vec::new() })
    }

    /// Collects the first bytes from the server, and fails if they ask for a method that is not allowed.
    pub(crate) fn check(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(allowed) = &self.allowed else { return Ok(()) };
        self.head.extend(bytes.iter().take(HEAD - self.head.len()));
        let [kind, _, _, _, _, a, b, c, d] = self.head[..] else { return Ok(()) };
        // `R` is an `Authentication` message. `E` is an error, which the driver reports itself.
        let code = (kind == b'R').then_some(u32::from_be_bytes([a, b, c, d]));
        if kind == b'E' || code.is_some_and(|code| allowed.contains(&code)) {
            self.allowed = None;
            return Ok(());
        }
        let name = METHODS.iter().find(|(_, known)| code.is_some() && *known == code);
        let name = name.map_or("unknown", |(name, _)| name);
        Err(io::Error::other(format!("require_auth does not allow the server's method of login, {name}")))
    }
}
