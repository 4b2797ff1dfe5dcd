use celeriac_protocol::{Map, Value};

use super::detach;
use super::parse::Given;

/// The message that starts the main process, with the command line (`python/celeriac/options.py` reads it).
pub fn start_message(given: &Given, words: &[String]) -> Map {
    let texts = |texts: &[String]| Value::List(texts.iter().map(|text| text.as_str().into()).collect());
    let mut argv = vec!["celery".to_owned()];
    argv.extend_from_slice(words);
    let fixed = [
        ("argv", texts(&argv)),
        ("settings", texts(&given.settings)),
        ("user", texts(&given.user)),
        ("purge", given.flag("purge").into()),
        ("detach", (given.flag("detach") && !detach::is_faked()).into()),
    ];
    let fixed = fixed.into_iter().map(|(name, value)| (name.to_owned(), value));
    let options = given.app.iter().map(|(name, value)| (name.to_owned(), value.clone()));
    options.chain(fixed).collect()
}
