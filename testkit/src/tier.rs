//! Keeps the quick tests from using what a new user does not have, also on a machine that has it.

use std::env;

/// The variable that `cargo xtask test` sets for the tier `quick`.
pub const QUICK: &str = "CELERIAC_TEST_QUICK";

pub(crate) fn refuse_in_quick_tier(program: &str) {
    assert!(env::var_os(QUICK).is_none(), "this test needs {program}: move it into a module `ci`");
}
