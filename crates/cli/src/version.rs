//! The text of `--version`.

/// What follows the program's name.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (compatible with Celery 5.3.6 to 5.7)");
