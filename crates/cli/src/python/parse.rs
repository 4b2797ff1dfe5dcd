//! Reads the command line of a Python app's worker as click does.

use std::iter::Peekable;
use std::slice::Iter;
use std::str::FromStr;

use celeriac::__private::variable;
use celeriac::cli::options::{self, GROUPS, Opt, ReadBy, Takes};
use celeriac_protocol::{Map, Value};
use celeriac_worker::settings::text::number;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Given {
    /// Options for the main process, by Celery's parameter names.
    pub app: Map,
    /// Options for the command itself and the messenger.
    pub own: Map,
    /// Arguments `setting=value`.
    pub settings: Vec<String>,
    /// Unknown options, which the app itself may add, each with the word after it.
    pub user: Vec<String>,
}

/// Finds the command and its position: the first word that is neither an option nor a value.
pub fn command(words: &[String]) -> Option<(usize, &str)> {
    let mut index = 0;
    while let Some(word) = words.get(index) {
        match option(word) {
            _ if !word.starts_with('-') => return Some((index, word)),
            // `-b` with its value in a word of its own.
            Some((found, None)) if found.takes != Takes::Flag => index += 2,
            _ => index += 1,
        }
    }
    None
}

/// Finds the option of a word, and the value in the same word. Letters of flags may be joined.
fn option(word: &str) -> Option<(&'static Opt, Option<&str>)> {
    if let Some(name) = word.strip_prefix("--") {
        let (name, value) = name.split_once('=').map_or((name, None), |(name, value)| (name, Some(value)));
        return options::long(name).map(|option| (option, value));
    }
    let rest = word.strip_prefix('-')?;
    let letter = rest.chars().next()?;
    let rest = &rest[letter.len_utf8()..];
    options::short(letter).map(|option| (option, Some(rest).filter(|rest| !rest.is_empty())))
}

/// Reads a whole command line of `worker`.
///
/// # Errors
/// click's message.
pub fn parse_worker(words: &[String]) -> Result<Given, String> {
    let Some((at, _)) = command(words) else { return parse(words) };
    parse(&[&words[..at], &words[at + 1..]].concat())
}

/// Reads celeriac's own options from the environment, for a worker whose command line is not celeriac's.
///
/// # Errors
/// click's message.
pub fn parse_own_variables() -> Result<Given, String> {
    let mut given = Given::default();
    given.environment(|name| variable(name).filter(|_| name.starts_with("CELERIAC_")))?;
    Ok(given)
}

/// Reads the words, without the command, then the environment.
///
/// # Errors
/// click's message.
pub fn parse(words: &[String]) -> Result<Given, String> {
    let mut given = Given::default();
    let mut words = words.iter().peekable();
    while let Some(word) = words.next() {
        if is_argument(word) {
            given.settings.push(word.clone());
        } else {
            given.read_option(word, &mut words)?;
        }
    }
    given.environment(variable)?;
    Ok(given)
}

fn is_argument(word: &str) -> bool {
    !word.starts_with('-') || word == "-"
}

impl Given {
    /// Reads the option of a word, and takes its value from the `following` words if it needs one.
    fn read_option(&mut self, word: &str, following: &mut Peekable<Iter<'_, String>>) -> Result<(), String> {
        let Some((found, attached)) = option(word) else {
            self.user.push(word.to_owned());
            self.user.extend(following.next_if(|next| is_argument(next) && !word.contains('=')).cloned());
            return Ok(());
        };
        if found.takes != Takes::Flag {
            let value = attached.or_else(|| following.next().map(String::as_str));
            let value = value.ok_or_else(|| format!("Option {} requires an argument.", names(found)))?;
            self.put(found, read(found, value)?);
            return Ok(());
        }
        self.put(found, true.into());
        match attached {
            None => Ok(()),
            Some(_) if word.starts_with("--") => {
                Err(format!("Option {} does not take a value.", names(found)))
            }
            // Further options follow the letter of a flag, as in `-Ec4`.
            Some(letters) => self.read_option(&format!("-{letters}"), following),
        }
    }

    fn put(&mut self, option: &Opt, value: Value) {
        let map = if option.read_by == ReadBy::App { &mut self.app } else { &mut self.own };
        map.insert(option.key(), value);
    }

    /// Adds the options that only the environment gives.
    fn environment(&mut self, variable: impl Fn(&str) -> Option<String>) -> Result<(), String> {
        for group in GROUPS {
            let Some(prefix) = group.environment else { continue };
            for option in group.options {
                let name = format!("{prefix}{}", option.key().to_uppercase());
                let text = variable(&name).filter(|text| !text.is_empty());
                let Some(text) = text.filter(|_| !self.has(&option.key())) else { continue };
                // An error names the variable only if it is celeriac's. For Celery's, the message stays that of click.
                let named =
                    |error| if prefix == "CELERIAC_" { format!("{error} (from {name})") } else { error };
                match option.takes {
                    Takes::Flag if !truth(option, &text).map_err(named)? => {}
                    Takes::Flag => self.put(option, true.into()),
                    _ => self.put(option, read(option, &text).map_err(named)?),
                }
            }
        }
        Ok(())
    }

    fn has(&self, key: &str) -> bool {
        self.app.get(key).is_some() || self.own.get(key).is_some()
    }

    pub fn flag(&self, key: &str) -> bool {
        [&self.app, &self.own].iter().any(|map| map.get(key).is_some_and(Value::is_true))
    }

    /// The value of an option in `own`.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.own.get(key).and_then(Value::as_str)
    }

    /// An option of health checks, which look it up by its long name.
    pub fn health_option(&self, name: &str) -> Option<String> {
        self.text(&name.replace('-', "_")).map(str::to_owned)
    }
}

fn truth(option: &Opt, text: &str) -> Result<bool, String> {
    match text.trim().to_lowercase().as_str() {
        "1" | "true" | "t" | "yes" | "y" | "on" => Ok(true),
        "0" | "false" | "f" | "no" | "n" | "off" => Ok(false),
        _ => Err(invalid(option, &format!("'{text}' is not a valid boolean."))),
    }
}

fn read(option: &Opt, text: &str) -> Result<Value, String> {
    let wrong = |reason: String| invalid(option, &reason);
    Ok(match option.takes {
        Takes::Flag => true.into(),
        Takes::Text | Takes::Pool | Takes::Folder | Takes::NodeName | Takes::Umask => text.into(),
        Takes::Concurrency if text.trim().eq_ignore_ascii_case("auto") => "auto".into(),
        Takes::Whole | Takes::Small | Takes::WholeSeconds | Takes::Concurrency => {
            whole(text).ok_or_else(|| wrong(format!("'{text}' is not a valid integer.")))?
        }
        Takes::Seconds => float(text).ok_or_else(|| wrong(format!("'{text}' is not a valid float.")))?,
        Takes::List => Value::List(
            text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(Value::from).collect(),
        ),
        Takes::Level => {
            let level = text.to_uppercase();
            let known = ["DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL", "FATAL"];
            one_of(&known, &level).map_err(wrong)?.into()
        }
        Takes::OneOf(known) => one_of(known, text).map_err(wrong)?.into(),
        Takes::Autoscale => {
            let bounds: Option<Vec<Value>> = text.split(',').map(whole).collect();
            let mut bounds = bounds.filter(|bounds| bounds.len() <= 2).ok_or_else(|| {
                wrong(format!("Expected two comma separated integers or one integer. Got '{text}' instead."))
            })?;
            bounds.resize(2, Value::Int(0));
            bounds.sort_by_key(|bound| std::cmp::Reverse(bound.as_i64()));
            Value::List(bounds)
        }
    })
}

fn whole(text: &str) -> Option<Value> {
    number(text).ok().map(Value::Int).or_else(|| left_to_python::<i64>(text))
}

fn float(text: &str) -> Option<Value> {
    let finite = number(text).ok().filter(|number: &f64| number.is_finite());
    finite.map(Value::Float).or_else(|| left_to_python::<f64>(text))
}

/// Passes text on unparsed if it looks like a number once all its digits are 0. Python may still accept it, since it
/// reads integers of any size, infinity, and the digits of all scripts.
fn left_to_python<T: FromStr>(text: &str) -> Option<Value> {
    number::<T>(&text.replace(char::is_numeric, "0")).ok().map(|_| text.into())
}

fn one_of<'a>(known: &[&str], text: &'a str) -> Result<&'a str, String> {
    let wrong = || {
        let known: Vec<_> = known.iter().map(|word| format!("'{word}'")).collect();
        format!("'{text}' is not one of {}.", known.join(", "))
    };
    known.contains(&text).then_some(text).ok_or_else(wrong)
}

fn invalid(option: &Opt, reason: &str) -> String {
    format!("Invalid value for {}: {reason}", names(option))
}

/// `'-c' / '--concurrency'`.
fn names(option: &Opt) -> String {
    let short = option.short.map(|letter| format!("'-{letter}'"));
    let long = option.names().map(|name| format!("'--{name}'"));
    short.into_iter().chain(long).collect::<Vec<_>>().join(" / ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    fn parsed(line: &str) -> Given {
        parse(&words(line)).unwrap()
    }

    #[test]
    fn values_stand_as_click_takes_them() {
        let expected = parsed("--concurrency 4 --loglevel INFO --task-events --queues a,b -C");
        for line in [
            "-c4 -l info -E -Q a,b -C",
            "-c 4 -linfo --events --queues=a,b --no-color",
            "-CEc4 --loglevel=Info -Q a, -Q a,,b",
        ] {
            assert_eq!(parsed(line), expected, "{line}");
        }
        assert_eq!(expected.app.get("concurrency"), Some(&Value::Int(4)));
        assert_eq!(expected.app.get("queues"), Some(&Value::List(vec!["a".into(), "b".into()])));
    }

    #[test]
    fn settings_and_what_the_app_adds_are_kept_apart() {
        let given = parsed("worker.pool=solo --mine word --flag -c 2 task.acks_late=1 --other=3 x=y");
        assert_eq!(given.user, words("--mine word --flag --other=3"));
        assert_eq!(given.settings, words("worker.pool=solo task.acks_late=1 x=y"));
    }

    #[test]
    fn a_concurrency_is_a_number_or_automatic() {
        for (text, value) in [("4", 4.into()), ("Auto", "auto".into())] {
            assert_eq!(parsed(&format!("-c {text}")).app.get("concurrency"), Some(&value));
        }
        assert!(parse(&words("-c many")).is_err());
    }

    #[test]
    fn numbers_are_python_s() {
        let texts = "1_800| 7 |+7|-1|007|1_0.2_5|1e1_0|.5|5.|inf|-Infinity|nan|1e999|٣|１２|99999999999999999999|_1|1_|1__0|1_.5|0x10|1 0|";
        let script = "import sys
for text in sys.argv[1].split('|'):
    for kind in int, float:
        try: print(kind(text))
        except ValueError: print()";
        let pythons = celeriac_testkit::Python::find().run(script, &[texts], &[]);
        let mut pythons = pythons.lines();
        for text in texts.split('|') {
            for option in ["max-tasks-per-child", "time-limit"] {
                let expected = pythons.next().and_then(|line| line.parse::<f64>().ok());
                match read(options::long(option).unwrap(), text).ok() {
                    Some(Value::String(kept)) => {
                        assert!(kept == text && expected.is_some(), "{option} {text}")
                    }
                    read => assert_eq!(read.and_then(|value| value.as_f64()), expected, "{option} {text}"),
                }
            }
        }
    }

    #[test]
    fn bounds_come_in_any_order() {
        for (text, most, fewest) in [("3,10", 10, 3), ("10,3", 10, 3), ("4", 4, 0)] {
            let bounds = Value::List(vec![Value::Int(most), Value::Int(fewest)]);
            assert_eq!(parsed(&format!("--autoscale {text}")).app.get("autoscale"), Some(&bounds));
        }
    }

    #[test]
    fn errors_are_click_s() {
        for (line, error) in [
            ("-c x", "Invalid value for '-c' / '--concurrency': 'x' is not a valid integer."),
            ("-l loud", "'LOUD' is not one of 'DEBUG', 'INFO'"),
            ("--time-limit soon", "'soon' is not a valid float."),
            ("-Q", "Option '-Q' / '--queues' requires an argument."),
            ("--purge=1", "Option '--purge' / '--discard' does not take a value."),
            ("--autoscale 1,2,3", "Expected two comma separated integers"),
            ("--gossip loud", "'loud' is not one of 'watch'"),
        ] {
            let told = parse(&words(line)).unwrap_err();
            assert!(told.contains(error), "{line}: {told}");
        }
    }

    #[test]
    fn the_environment_fills_what_is_not_given() {
        let mut given = parsed("-c 2");
        let variable = |name: &str| match name {
            "CELERY_WORKER_CONCURRENCY" => Some("9".to_owned()),
            "CELERY_WORKER_TASK_EVENTS" => Some("yes".to_owned()),
            "CELERY_WORKER_WITHOUT_MINGLE" => Some("0".to_owned()),
            "CELERY_WORKER_POOL" => Some("solo".to_owned()),
            "CELERY_QUIET" => Some("1".to_owned()),
            _ => None,
        };
        given.environment(variable).unwrap();
        assert_eq!(given.app.get("concurrency"), Some(&Value::Int(2)));
        assert_eq!(given.app.get("pool"), Some(&"solo".into()));
        assert!(given.flag("task_events") && given.flag("quiet") && !given.flag("without_mingle"));
        assert!(
            given.environment(|name| (name == "CELERY_WORKER_PURGE").then(|| "maybe".to_owned())).is_err()
        );
    }

    #[test]
    fn the_command_is_the_first_word_that_is_no_value() {
        for (line, found) in [
            ("-A proj worker -c 2", Some((2, "worker"))),
            ("-Aproj --broker=x worker", Some((2, "worker"))),
            ("--workdir / -q shell", Some((3, "shell"))),
            ("-A proj", None),
            ("--help", None),
        ] {
            assert_eq!(command(&words(line)), found, "{line}");
        }
    }
}
