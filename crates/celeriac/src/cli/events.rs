//! `events` (`celery/bin/events.py`).

use super::args::Events;
use super::console::Console;
use super::dump;
use super::error::Error;
use crate::App;

/// Shows events until the user quits.
///
/// # Errors
/// [`Error::Usage`] for options that are not implemented, and for the full-screen view without a terminal.
pub(super) async fn run(app: &App, console: Console, options: &Events) -> Result<(), Error> {
    if options.dump {
        return dump::run(app, console).await;
    }
    if options.camera.is_some() {
        return Err(Error::Usage(
            "-c: snapshot cameras are not supported; use --dump to print the events".to_owned(),
        ));
    }
    #[cfg(feature = "cli")]
    return super::screen::run(app, console).await;
    #[cfg(not(feature = "cli"))]
    Err(Error::Usage("the full-screen view needs the feature `cli` of celeriac; use --dump".to_owned()))
}
