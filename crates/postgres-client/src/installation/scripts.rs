//! The scripts in `sql`. That is a symbolic link into the Python package, whose `postgres/schema.py` reads them in the same way.

use std::sync::LazyLock;

macro_rules! parts {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../sql/", $name)))),*]
    };
}

const PARTS: &[(&str, &str)] = parts! {
    "broker/ends.sql" "broker/ids.sql" "broker/ledgers.sql" "broker/owners.sql" "broker/polling.sql" "broker/priorities.sql"
    "broker/queues.sql" "broker/revokes.sql" "broker/sending.sql" "broker/shortcuts.sql" "broker/sweeping.sql"
    "broker/topology.sql" "broker/transactions.sql" "broker/waking.sql"
    "limits/clients.sql" "limits/exchange.sql" "limits/floors.sql" "limits/lanes.sql" "limits/list.sql" "limits/offers.sql"
    "limits/passing.sql" "limits/permits.sql" "limits/rates.sql" "limits/repair.sql" "limits/rows.sql" "limits/sources.sql"
    "limits/messages.sql" "limits/unique.sql"
    "results/chords.sql" "results/expiry.sql" "results/reading.sql" "results/tasks.sql" "results/writes.sql"
    "results/retrying.sql"
    "versions/1.sql" "versions/2.sql" "versions/3.sql"
};

pub(super) static INSTALL: LazyLock<String> = LazyLock::new(|| expand(include_str!("../../sql/install.sql")));
pub(super) static STATE: LazyLock<String> = LazyLock::new(|| expand(include_str!("../../sql/state.sql")));
/// An expression for whether a role may send in its own transactions.
pub const MAY_SEND: &str = include_str!("../../sql/may_send.sql");
/// An expression for whether it may also prepare a workflow in the result store.
pub const MAY_STORE: &str = include_str!("../../sql/may_store.sql");

/// The names and values that the scripts use.
pub fn constants() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("../../sql/constants.sql").lines();
    lines.filter_map(|line| line.strip_prefix("@define ")?.split_once(' '))
}

/// Only `@schema@` remains.
fn expand(script: &str) -> String {
    let include =
        |script: String, (name, part): &(&str, &str)| script.replace(&format!("@include {name}"), part);
    let script = PARTS.iter().fold(script.to_owned(), include);
    constants().fold(script, |script, (name, value)| script.replace(&format!("@{name}@"), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scripts_have_all_their_parts_and_constants() {
        for script in [&INSTALL, &STATE] {
            let script = script.replace("@schema@", "");
            assert_eq!(script.split('@').skip(1).find(|rest| rest.starts_with(char::is_alphabetic)), None);
        }
        assert!(PARTS.iter().all(|(_, part)| part.lines().last().is_some_and(|line| INSTALL.contains(line))));
    }
}
