//! `status`, `inspect` and `control` (`celery/bin/control.py`).

use celeriac_protocol::control::Request;
use celeriac_protocol::control::commands::{COMMANDS, Command, Kind, Type};
use celeriac_protocol::{Map, Value};
use celeriac_worker::control::RevokeRows;
use celeriac_worker::settings::text;

use super::args::{Asked, Remote};
use super::console::{Console, clean, plural};
use super::error::Error;
use super::json;
use super::pretty::{self, Shown};
use crate::App;
use crate::control::{self, Reply};

/// Prints which workers are online.
///
/// # Errors
/// [`Error::NoNodes`] when no worker replies.
pub(super) async fn status(app: &App, console: Console, asked: Asked) -> Result<(), Error> {
    let nodes = by_node(ask(app, console, &asked, "ping", Map::new(), Shown::Name).await?);
    if asked.json {
        console.say(&json::line(&Value::Map(nodes.clone())));
    }
    online(console, &nodes);
    Ok(())
}

/// Sends a command and prints the replies.
///
/// # Errors
/// [`Error::Usage`] when there is no such command, or its arguments make no sense. [`Error::NoNodes`] when nobody
/// answers.
pub(super) async fn run(app: &App, console: Console, kind: Kind, options: Remote) -> Result<(), Error> {
    let Some(name) = options.command.filter(|_| !options.list) else {
        list(console, kind);
        return Ok(());
    };
    let command = find(kind, &name)?;
    let arguments = compile(command, options.arguments)?;
    let request = Request {
        method: name.clone(),
        arguments: arguments.clone(),
        destination: options.asked.destination.as_ref().map(|nodes| nodes.0.clone()),
        ..Request::default()
    };
    let replies = ask(app, console, &options.asked, &name, arguments, Shown::Reply).await;
    // Some brokers store a revoke as rows of a table, so it takes effect although no worker has replied.
    if matches!(replies, Err(Error::NoNodes))
        && RevokeRows::of(app.producer().publisher(), &request).is_some()
    {
        eprintln!("The broker keeps this revoke for workers that start later.");
    }
    let replies = replies?;
    match (kind, options.asked.json) {
        (Kind::Inspect, true) => console.say(&json::line(&Value::Map(by_node(replies)))),
        (Kind::Control, true) => {
            let each = |reply: Reply| Value::Map(Map::from_iter([(reply.node, reply.value)]));
            console.say(&json::line(&Value::List(replies.into_iter().map(each).collect())));
        }
        (Kind::Inspect, false) if !console.quiet => online(console, &by_node(replies)),
        (_, false) => {}
    }
    Ok(())
}

/// Sends a command, and prints each reply when it arrives, unless the caller prints JSON at the end.
async fn ask(
    app: &App,
    console: Console,
    asked: &Asked,
    method: &str,
    arguments: Map,
    shown: Shown,
) -> Result<Vec<Reply>, Error> {
    let nodes = asked.destination.iter().flat_map(|nodes| &nodes.0);
    let control = app.control().destination(nodes).timeout(asked.timeout).reply();
    let print = |reply: &Reply| {
        if !asked.json {
            pretty::say(console, reply, shown);
        }
    };
    let replies = control.broadcast_with(method, arguments, print).await?;
    if replies.is_empty() { Err(Error::NoNodes) } else { Ok(replies) }
}

fn by_node(replies: Vec<Reply>) -> Map {
    control::by_node(replies, |warning| eprintln!("{}", clean(&warning)))
}

fn online(console: Console, nodes: &Map) {
    let count = nodes.len() as u64;
    console.say(&format!("\n{count} {} online.", plural(count, "node")));
}

/// Finds a command of this kind by its name or older name.
fn find(kind: Kind, name: &str) -> Result<&'static Command, Error> {
    let known = |command: &&Command| command.name == name || command.alias == Some(name);
    commands(kind).find(known).ok_or_else(|| {
        let names: Vec<_> = commands(kind).map(|command| command.name).collect();
        let (kind, names) = (title(kind).to_lowercase(), names.join(", "));
        Error::Usage(format!("Command {name} not recognized. Available {kind} commands: {names}"))
    })
}

fn commands(kind: Kind) -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter().filter(move |command| command.kind == kind && command.visible)
}

fn title(kind: Kind) -> &'static str {
    match kind {
        Kind::Inspect => "Inspect",
        Kind::Control => "Control",
    }
}

/// Turns the words of the command line into keyword arguments. A `variadic` parameter takes all remaining words.
fn compile(command: &Command, given: Vec<String>) -> Result<Map, Error> {
    let Command { name, args, signature, variadic, .. } = command;
    if variadic.is_none() && given.len() > args.len() {
        return Err(Error::Usage(format!("Command '{name}' takes arguments: {signature}")));
    }
    let mut given = given.into_iter();
    let mut arguments = Map::new();
    for ((name, kind), text) in args.iter().zip(&mut given) {
        let value = value(*kind, text).map_err(|reason| Error::Usage(format!("{name}: {reason}")))?;
        arguments.insert(*name, value);
    }
    if let Some(rest) = variadic {
        arguments.insert(*rest, given.map(Value::String).collect::<Vec<_>>());
    }
    Ok(arguments)
}

fn value(kind: Type, text: String) -> Result<Value, String> {
    let bad = |what| format!("{text:?} is not {what}");
    match kind {
        Type::Str => Ok(Value::String(text)),
        Type::Int => text::number(&text).map(Value::Int).map_err(|_| bad("a whole number")),
        Type::Float => text::number(&text).map(Value::Float).map_err(|_| bad("a number")),
        Type::Bool => text::flag(&text).map(Value::Bool),
    }
}

fn list(console: Console, kind: Kind) {
    console.say(&format!("{} Commands:", title(kind)));
    let rows: Vec<_> = commands(kind)
        .map(|command| (format!("{} {}", command.name, command.signature).trim().to_owned(), command.help))
        .collect();
    // As in click's help, a command of more than 30 characters gets a line of its own.
    let short = rows.iter().map(|(term, _)| term.len()).filter(|length| *length <= 30).max().unwrap_or(0);
    for (term, help) in rows {
        if term.len() <= short {
            console.say(&format!("  {term:<short$}  {help}"));
        } else {
            console.say(&format!("  {term}\n  {:short$}  {help}", ""));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compiled(kind: Kind, name: &str, given: &[&str]) -> Result<String, String> {
        let command = find(kind, name).map_err(|error| error.to_string())?;
        let given = given.iter().map(|text| (*text).to_owned()).collect();
        compile(command, given)
            .map(|arguments| json::line(&Value::Map(arguments)))
            .map_err(|error| error.to_string())
    }

    /// What `celery.bin.control._compile_arguments` makes of the same words.
    #[test]
    fn arguments_are_celerys() {
        for (kind, name, given, arguments) in [
            (Kind::Inspect, "ping", &[][..], "{}"),
            (Kind::Inspect, "conf", &["yes"], r#"{"with_defaults": true}"#),
            (Kind::Inspect, "query_task", &["a", "b"], r#"{"ids": ["a", "b"]}"#),
            (Kind::Inspect, "registered", &[], r#"{"taskinfoitems": []}"#),
            (Kind::Inspect, "objgraph", &["Request", "5"], r#"{"type": "Request", "num": 5}"#),
            (Kind::Control, "revoke", &["a"], r#"{"task_id": ["a"]}"#),
            (Kind::Control, "terminate", &["KILL", "a", "b"], r#"{"signal": "KILL", "task_id": ["a", "b"]}"#),
            (
                Kind::Control,
                "time_limit",
                &["t", "1", "2.5"],
                r#"{"task_name": "t", "soft": 1.0, "hard": 2.5}"#,
            ),
            (Kind::Control, "pool_grow", &[], "{}"),
            (Kind::Control, "autoscale", &["4", "2"], r#"{"max": 4, "min": 2}"#),
        ] {
            assert_eq!(compiled(kind, name, given).as_deref(), Ok(arguments), "{name}");
        }
    }

    #[test]
    fn what_makes_no_sense_is_told() {
        let ping = compiled(Kind::Control, "ping", &[]).unwrap_err();
        assert!(ping.starts_with("Command ping not recognized. Available control commands: "), "{ping}");
        assert!(ping.contains("add_consumer, autoscale, "), "{ping}");
        assert!(compiled(Kind::Inspect, "hello", &[]).is_err(), "it is not for people");
        for (kind, name, given) in [
            (Kind::Control, "pool_grow", &["many"][..]),
            (Kind::Control, "pool_grow", &["1", "2"]),
            (Kind::Inspect, "conf", &["perhaps"]),
            (Kind::Inspect, "ping", &["x"]),
        ] {
            assert!(compiled(kind, name, given).is_err(), "{name}");
        }
    }
}
