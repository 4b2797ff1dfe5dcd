//! What earlier versions have stored without a server. `tests/stored/README.md` describes it.

mod checkpoints;
mod files;
