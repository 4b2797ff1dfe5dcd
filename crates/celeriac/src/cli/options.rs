//! The options of `worker` and those before a command, declared once for both command lines: that of a Rust program, which
//! clap reads (`options/native.rs`), and that of a Python app, which is read as click does (`crates/cli/src/python`).
//!
//! # How to add an option
//! 1. Declare it in `options/table.rs`. If it changes a setting, `.setting(...)` takes over the setting's documentation.
//!    Run `UPDATE_DOCS=1 cargo test -p celeriac-cli --bin celeriac page` to update `docs/reference/command-line.md`.
//! 2. Act on it. In a Rust program, `overrides.rs` reads it: `options.value("name")`. For a Python app, Celery gets it, or
//!    `crates/cli/src/python` reads it: `given.flag("name")`.

mod native;
mod option;
mod table;

pub(super) use native::{Given, add};
pub use option::{Group, InRust, Opt, ReadBy, Takes};
pub use table::GROUPS;

/// Every option.
pub fn all() -> impl Iterator<Item = &'static Opt> {
    GROUPS.iter().flat_map(|group| group.options)
}

/// The option of this long name.
pub fn long(name: &str) -> Option<&'static Opt> {
    all().find(|option| option.names().any(|own| own == name))
}

/// The option of this letter.
pub fn short(letter: char) -> Option<&'static Opt> {
    all().find(|option| option.short == Some(letter))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique() {
        let shorts: Vec<_> = all().filter_map(|option| option.short).collect();
        let longs: Vec<_> = all().flat_map(Opt::names).collect();
        assert_eq!(shorts.iter().collect::<BTreeSet<_>>().len(), shorts.len());
        assert_eq!(longs.iter().collect::<BTreeSet<_>>().len(), longs.len());
    }

    #[test]
    fn every_option_is_explained() {
        for option in all() {
            assert!(!option.python_help().is_empty(), "{}", option.long);
            assert_eq!(option.value.is_empty(), option.takes == Takes::Flag, "{}", option.long);
            assert_eq!(option.declared().map(|setting| setting.name), option.setting, "{}", option.long);
        }
    }
}
