//! The message that gives the command line to the app's main process. `python/celeriac/options.py` reads it.

use celeriac_protocol::{Map, Value};

use super::detach;
use super::parse::Given;

/// `words` are the whole command line, and `given` is what was parsed of it.
pub fn start_message(given: &Given, words: &[String]) -> Map {
    let texts = |texts: &[String]| Value::List(texts.iter().map(|text| text.as_str().into()).collect());
    let mut message = given.app.clone();
    message.insert("argv", texts(&[&["celery".to_owned()], words].concat()));
    message.insert("settings", texts(&given.settings));
    message.insert("user", texts(&given.user));
    message.insert("purge", given.flag("purge"));
    message.insert("detach", given.flag("detach") && !detach::is_faked());
    message
}
