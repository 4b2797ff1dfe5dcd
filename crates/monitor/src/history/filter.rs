//! Parses the filter field of the task list, such as `state:failed name:mail.* since:2h "some text"`, and turns it into
//! SQL.
//!
//! The table `task` has only numbers, among them *labels*: ids of the texts in the table `label`. The table `detail`
//! has a task's id, arguments and result. `seq` joins the two, and `schema.rs` has all tables. `run` has a
//! task's runs, with a bit in `marks` for each [`Trouble`]. `warned` has the `seq` of each task that has warnings.

use rusqlite::types::Value as Sql;

use super::state::State;
use super::trouble::Trouble;
use crate::text::duration;

const MAX_LENGTH: usize = 2048;
const MAX_TERMS: usize = 32;
const KEYS: &str = "state, name, queue, worker, exception, since, until, id, parent, retried, dismissed, warned, failed-on, retried-on, repeated-on, args, kwargs and result";
/// The condition for a word without a key. `on_detail` replaces each `#` by the number of the word's parameter.
const ALL_TEXT: &str = "(id LIKE ?# ESCAPE '\\' OR args LIKE ?# ESCAPE '\\' OR kwargs LIKE ?# ESCAPE '\\' \
                        OR result LIKE ?# ESCAPE '\\' OR exception LIKE ?# ESCAPE '\\')";

/// Conditions, all of which a task meets.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Filter(pub Vec<Term>);

/// One condition. Of its values, one has to match.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Term {
    State(Vec<State>),
    /// A column with labels, and patterns for `GLOB`.
    Label(&'static str, Vec<String>),
    /// The time of the last event, in seconds since 1970.
    Since(f64),
    Until(f64),
    /// The column `id` or `parent`, and its value.
    Id(&'static str, String),
    /// Whether an operator has retried it.
    Retried(bool),
    Dismissed(bool),
    Warned(bool),
    /// One of its runs has failed, retried or was repeated, on a worker whose name or software matches a pattern.
    Ran(Trouble, Vec<String>),
    /// It waits for an ETA after this time.
    Scheduled(f64),
    /// A substring of this column. Without a column, of the id, the name, the arguments, the result or the exception.
    Text(Option<&'static str>, String),
}

impl Term {
    /// A label with exactly this text.
    pub(crate) fn exactly(column: &'static str, text: &str) -> Term {
        Term::Label(column, vec![glob(text).replace('*', "[*]")])
    }
}

#[derive(Default)]
struct Word {
    key: Option<String>,
    value: String,
    /// Quotes make `*` and `,` plain characters.
    is_quoted: bool,
}

impl Filter {
    /// An error says what is wrong, for the person who typed it.
    pub(crate) fn parse(text: &str, now: f64) -> Result<Filter, String> {
        let words = if text.len() > MAX_LENGTH { None } else { Some(words(text)?) };
        let words = words.filter(|words| words.len() <= MAX_TERMS).ok_or("The filter is too long.")?;
        words.into_iter().map(|word| term(word, now)).collect::<Result<_, _>>().map(Filter)
    }

    /// The SQL condition of all terms except texts, on the table `task`. It appends its parameters to `values`.
    pub(super) fn on_task(&self, values: &mut Vec<Sql>) -> String {
        let mut add = |value: Sql| {
            values.push(value);
            format!("?{}", values.len())
        };
        let conditions = self.0.iter().filter_map(|term| {
            Some(match term {
                Term::State(states) => {
                    format!(
                        "(1 << state) & {}",
                        states.iter().fold(0, |bits, state| bits | 1 << *state as u8)
                    )
                }
                // The plus keeps SQLite from using an index of this column, whose order is not that of `seq`.
                Term::Label(column, patterns) => format!("+{column} IN {}", labels(patterns, &mut add)),
                Term::Ran(trouble, patterns) => format!(
                    "EXISTS (SELECT 1 FROM run WHERE run.seq = task.seq AND marks & {} \
                     AND (run.worker IN {labels} OR software IN {labels}))",
                    trouble.bit(),
                    labels = labels(patterns, &mut add)
                ),
                Term::Since(time) => format!("at >= {}", add((*time).into())),
                Term::Until(time) => format!("at <= {}", add((*time).into())),
                Term::Id(column, id) => {
                    format!("seq IN (SELECT seq FROM detail WHERE {column} = {})", add(id.clone().into()))
                }
                // The column `retried` is 1 after an operator's retry, and 2 after a dismissal.
                Term::Retried(is_retried) => format!("(retried = 1) = {is_retried}"),
                Term::Dismissed(is_dismissed) => format!("(retried = 2) = {is_dismissed}"),
                Term::Warned(true) => "seq IN warned".to_owned(),
                Term::Warned(false) => "seq NOT IN warned".to_owned(),
                Term::Scheduled(now) => {
                    format!("seq IN (SELECT seq FROM scheduled WHERE eta > {})", add((*now).into()))
                }
                Term::Text(..) => return None,
            })
        });
        conditions.fold("1".to_owned(), |all, one| format!("{all} AND {one}"))
    }

    /// The SQL condition of the text terms, if any, on `detail` joined with `task`. It is far slower than `on_task`.
    pub(super) fn on_detail(&self, values: &mut Vec<Sql>) -> Option<String> {
        let conditions = self.0.iter().filter_map(|term| {
            let Term::Text(column, text) = term else { return None };
            values.push(
                format!("%{}%", text.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_")).into(),
            );
            let test = match column {
                Some(column) => format!("{column} LIKE ?# ESCAPE '\\'"),
                None => format!(
                    "({ALL_TEXT} OR (SELECT text FROM label WHERE label.id = name) LIKE ?# ESCAPE '\\')"
                ),
            };
            Some(test.replace('#', &values.len().to_string()))
        });
        conditions.reduce(|all, one| format!("{all} AND {one}"))
    }
}

/// The query for the labels that match any of these patterns. `add` adds a parameter, and returns its name.
fn labels(patterns: &[String], mut add: impl FnMut(Sql) -> String) -> String {
    let tests: Vec<_> = patterns.iter().map(|one| format!("text GLOB {}", add(one.clone().into()))).collect();
    format!("(SELECT id FROM label WHERE {})", tests.join(" OR "))
}

/// A comma-separated list of patterns with `*`, for `GLOB`.
pub(super) fn patterns(list: &str) -> Vec<String> {
    list.split(',').take(MAX_TERMS).map(glob).collect()
}

/// A value as one writes it in the filter to mean exactly that.
pub(crate) fn quoted(value: &str) -> String {
    if !value.is_empty() && !value.contains(|c: char| c.is_whitespace() || "\"\\*,".contains(c)) {
        return value.to_owned();
    }
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

fn words(text: &str) -> Result<Vec<Word>, String> {
    let (mut words, mut word, mut is_in_quotes) = (Vec::new(), None::<Word>, false);
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character.is_whitespace() && !is_in_quotes {
            words.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match character {
            '"' => (is_in_quotes, word.is_quoted) = (!is_in_quotes, true),
            '\\' if is_in_quotes => word.value.extend(characters.next()),
            ':' if word.key.is_none() && !word.is_quoted && is_key(&word.value) => {
                word.key = Some(std::mem::take(&mut word.value).to_ascii_lowercase());
            }
            _ => word.value.push(character),
        }
    }
    if is_in_quotes {
        return Err("A quote is not closed.".to_owned());
    }
    words.extend(word);
    Ok(words)
}

fn is_key(text: &str) -> bool {
    let is_word = !text.is_empty() && text.chars().all(|character| character.is_ascii_alphabetic());
    is_word || Trouble::ALL.iter().any(|trouble| trouble.key().eq_ignore_ascii_case(text))
}

fn term(Word { key, value, is_quoted }: Word, now: f64) -> Result<Term, String> {
    let Some(key) = key else { return Ok(Term::Text(None, value)) };
    if value.is_empty() && !is_quoted {
        return Err(format!("{key}: needs a value."));
    }
    let label = |column| match is_quoted {
        true => Term::exactly(column, &value),
        false => Term::Label(column, patterns(&value)),
    };
    let time = || match celeriac_protocol::time::parse(&value) {
        Some(time) => Ok(time.timestamp() as f64),
        None => duration(&value).map(|ago| now - ago.as_secs_f64()).map_err(|reason| format!("{reason}.")),
    };
    let state = |name: &str| {
        let states = State::ALL.map(|(_, name, _)| name).join(", ");
        State::from_name(name)
            .ok_or_else(|| format!("{name:?} is not a state. The states are {states}; or scheduled alone."))
    };
    // A software such as `Celery 5.6.2` needs quotes for its space, so here `*` and `,` work inside quotes too.
    if let Some(trouble) = Trouble::ALL.into_iter().find(|trouble| trouble.key() == key) {
        return Ok(Term::Ran(trouble, patterns(&value)));
    }
    Ok(match &*key {
        "state" if value.eq_ignore_ascii_case("scheduled") => Term::Scheduled(now),
        "state" => Term::State(value.split(',').map(state).collect::<Result<_, _>>()?),
        "name" => label("name"),
        "queue" => label("queue"),
        "worker" => label("worker"),
        "exception" => label("error"),
        "since" => Term::Since(time()?),
        "until" => Term::Until(time()?),
        "id" => Term::Id("id", value),
        "parent" => Term::Id("parent", value),
        "retried" if value == "yes" || value == "no" => Term::Retried(value == "yes"),
        "dismissed" if value == "yes" || value == "no" => Term::Dismissed(value == "yes"),
        "warned" if value == "yes" || value == "no" => Term::Warned(value == "yes"),
        "retried" | "dismissed" | "warned" => return Err(format!("{key}: takes yes or no.")),
        "args" => Term::Text(Some("args"), value),
        "kwargs" => Term::Text(Some("kwargs"), value),
        "result" => Term::Text(Some("result"), value),
        _ => {
            return Err(format!(
                "{key}: is not a filter. The filters are {KEYS}. Put text with a colon in quotes."
            ));
        }
    })
}

/// Leaves `*` as the only special character.
fn glob(text: &str) -> String {
    text.replace('[', "[[]").replace('?', "[?]")
}
