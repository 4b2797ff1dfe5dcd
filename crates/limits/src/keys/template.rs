//! Templates such as `crm:{account}`, which make a limit's key from a call's arguments. The syntax is a subset of
//! Python's `str.format`.

use celeriac_protocol::outline;

use super::arguments::{Arguments, Parameters};
use super::text::{self, Key};

/// Text with fields such as `{account}`, `{0}` and `{order[customer]}`.
#[derive(Debug)]
pub(super) struct Template {
    option: &'static str,
    parts: Vec<Part>,
}

#[derive(Debug)]
enum Part {
    Text(String),
    Field(Field),
}

#[derive(Debug)]
struct Field {
    /// As it is written between its braces.
    whole: String,
    /// The name or the position of the argument.
    argument: String,
    /// Keys of dicts and positions in lists.
    path: Vec<String>,
}

impl Template {
    pub(super) fn literal(option: &'static str, text: &str) -> Self {
        Template { option, parts: vec![Part::Text(text.to_owned())] }
    }

    pub(super) fn parse(
        option: &'static str,
        mut rest: &str,
        parameters: &Parameters,
    ) -> Result<Self, String> {
        let mut parts = Vec::new();
        while let Some(at) = rest.find(['{', '}']) {
            let (brace, after) = rest[at..].split_at(1);
            parts.push(Part::Text(rest[..at].to_owned()));
            // A doubled brace stands for the character.
            if let Some(after) = after.strip_prefix(brace) {
                parts.push(Part::Text(brace.to_owned()));
                rest = after;
                continue;
            }
            let unpaired = || format!("a {brace} has no partner; write {brace}{brace} for the character");
            let (field, after) = after.split_once('}').filter(|_| brace == "{").ok_or_else(unpaired)?;
            parts.push(Part::Field(Field::parse(field, parameters)?));
            rest = after;
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Template { option, parts })
    }

    pub(super) fn has_fields(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Field(_)))
    }

    /// Its text, with `{}` for each field.
    pub(super) fn shape(&self) -> String {
        self.parts.iter().map(|part| if let Part::Text(text) = part { text } else { "{}" }).collect()
    }

    pub(super) fn render(&self, arguments: &Arguments<'_>) -> Result<String, String> {
        let mut key = Key::default();
        for part in &self.parts {
            match part {
                Part::Text(text) => key.push(text),
                Part::Field(field) => {
                    let unfit = |reason| format!("{} needs {{{}}}, but {reason}", self.option, field.whole);
                    field.find(arguments).and_then(|value| key.plain(value)).map_err(unfit)?;
                }
            }
        }
        Ok(key.shortened())
    }
}

impl Field {
    fn parse(whole: &str, parameters: &Parameters) -> Result<Self, String> {
        let invalid = || format!("{{{whole}}} is not of the form {{name}}, {{0}} or {{name[key]}}");
        let (argument, mut rest) = whole.split_at(whole.find('[').unwrap_or(whole.len()));
        if argument.is_empty() || !argument.chars().all(|letter| letter.is_alphanumeric() || letter == '_') {
            return Err(invalid());
        }
        let mut path = Vec::new();
        while !rest.is_empty() {
            let step = rest.strip_prefix('[').and_then(|step| step.split_once(']'));
            let (key, after) = step.filter(|(key, _)| !key.is_empty()).ok_or_else(invalid)?;
            if key.starts_with(['"', '\'']) {
                return Err(format!("write the key in {{{whole}}} without quotes"));
            }
            path.push(key.to_owned());
            rest = after;
        }
        let names: Vec<_> = parameters.named.iter().map(|parameter| parameter.name.as_str()).collect();
        let exists = match argument.parse::<usize>() {
            Ok(place) => place < parameters.positional || parameters.has_args,
            Err(_) => names.contains(&argument) || parameters.has_kwargs,
        };
        if !exists {
            return Err(format!("the task has no parameter {argument}; it has ({})", names.join(", ")));
        }
        Ok(Field { whole: whole.to_owned(), argument: argument.to_owned(), path })
    }

    /// The field's value in a call.
    fn find<'a>(&self, arguments: &Arguments<'a>) -> Result<outline::Part<'a>, String> {
        let value = match self.argument.parse() {
            Ok(place) => arguments.by_position(place),
            Err(_) => arguments.by_name(&self.argument),
        };
        let mut value = value.ok_or_else(|| format!("the call has no argument {}", self.argument))?;
        for key in &self.path {
            // An instance of a subclass of `dict` or `list` is indexed like its plain value.
            value = text::without_class(value)?;
            value = match value.get(key).or_else(|| value.at(key.parse().ok()?)) {
                Some(item) => item,
                None => {
                    return Err(format!("a value of the type {} has no item {key}", text::type_name(value)?));
                }
            };
        }
        Ok(value)
    }
}
