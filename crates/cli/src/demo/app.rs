//! The app of the demo, with SQLite files as its broker and its result store.

use std::path::Path;

use anyhow::{Context, Result};
use celeriac::App;

use super::shop;
use super::task::digest;

/// The most calls that wait for a result. This limits the memory for folders of any size.
pub const MAX_IN_FLIGHT: usize = 512;

/// The app that the demo and its workers share. `dir` has the files of the broker and the result store.
pub fn app(dir: &Path, is_monitored: bool) -> Result<App> {
    let url = |name| -> Result<String> {
        let path = dir.join(name);
        let path = path.to_str().context("the path of the temporary folder is not UTF-8")?;
        Ok(format!("sqlite:///{}", path.replace('%', "%25").replace('?', "%3F")))
    };
    let builder = App::builder("demo")
        .without_environment()
        .broker(url("broker.db")?)
        .result_backend(url("results.db")?)
        .task(digest);
    Ok(if is_monitored { shop::add_to(builder) } else { builder }.build()?)
}
