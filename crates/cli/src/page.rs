//! Generates `docs/reference/command-line.md` from the table of options, clap's commands and those of remote control.

use std::collections::HashMap;

use celeriac::cli::options::{GROUPS, InRust, Opt};
use celeriac::cli::parts;
use celeriac_protocol::control::commands::{self, Kind};
use clap::{Arg, Command, CommandFactory};

use crate::commands::described;
use crate::python::usage;

const ABOUT: &str = "\
# Command line

This page is generated from `crates/celeriac/src/cli` and `crates/protocol/src/control/commands.rs`.

There are two command lines with Celery's commands and options: `celeriac` runs Python apps, and `celeriac::cli::main` gives a
Rust program the same commands for its own tasks.

| command | purpose |
|---|---|
";

const OTHERS: &str = "\
| `run`, `demo`, `redis` | See below |

Only `celeriac` has [`check`](../guides/check.md), [`multi`](../guides/multi.md), [`monitor`](../guides/monitor.md), [`failed`](../guides/failed-tasks.md), `show`, [`export-config`](../guides/move-a-task.md), `run`, `demo` and `redis`. A Rust program's [`postgres`](../brokers/postgresql.md#schema-and-roles) needs that feature, and takes `-b` before the command. For a
Python app, [`beat`](../guides/periodic-tasks.md) also takes all of Celery's options.

With `-A APP`, the app's own Celery runs all other commands, such as `shell` and `flower`; `amqp`, `graph`,
`logtool`, `migrate`, `report`, `shell` and `upgrade` need no `-A`. It [usually](../guides/monitoring.md#two-ways-to-ask) also runs
`inspect`, `call` and the other commands of a client, even if `-b` names the broker.

Exit codes: 0: success; 1: failure; 2: invalid command line; 3: `check --strict` has warnings, or `show compare` is undecided; 4: `show compare` has found something worse; 69: no worker replied, or none could be asked; 73: a live worker holds the pidfile.

## Global options

They go before the command. For a Python app, they can also come from Celery's variables, such as `CELERY_APP` and `CELERY_WORKDIR`.

";

const WORKER: &str = "
## worker

`celeriac [-A APP] worker [OPTIONS] [SETTING=VALUE]...`

Arguments `SETTING=VALUE` change [settings](settings.md). Options that the app itself adds are passed to it. For a Python app,
each of Celery's options can also come from its variable, as `--time-limit` from `CELERY_WORKER_TIME_LIMIT`. The command line takes precedence.

";

const CHECK: &str = "\
| `-Q`, `-P`, `--ignore-unsupported`, ... | All options and arguments of [`worker`](#worker). |

[The guide](../guides/check.md) describes its output.
";

const ENVIRONMENT: &str = "
## Environment

The variables of a Rust program. Those for revokes, autoscaling and colours apply to Python apps too. These also have
`REMAP_SIGTERM=SIGQUIT`, by which SIGTERM starts a [cold shutdown](../guides/deployment.md#signals), `C_FORCE_ROOT`, by which Celery
accepts pickle as root, and `VIRTUAL_ENV` for [the Python](../guides/migration.md#which-python-runs-the-app) that runs the app.

";

/// The options that a Rust program refuses.
const REFUSED: [&str; 3] = ["detach", "uid", "gid"];

/// The rows of arguments so far, each with the first command that has it.
type Shown = HashMap<String, String>;

fn page() -> String {
    let mut page = ABOUT.to_owned();
    for (name, about) in described() {
        page += &format!("| `{name}` | {about} |\n");
    }
    page += OTHERS;
    page += &options(/* global */ true);
    page += WORKER;
    page += &options(/* global */ false);
    // Its command `postgres` is a part of this program's, which comes below.
    let program = parts::command().mut_subcommand("postgres", |command| command.hide(true));
    let shown = &mut Shown::new();
    page += &section(&crate::check::options::command(), "check", shown);
    page += CHECK;
    page += &sections(&program, "", shown);
    page += &sections(&Command::new("").subcommands(crate::monitor::commands()), "", shown);
    page += &section(&crate::export::Options::command(), "export-config", shown);
    page += &sections(&crate::postgres::Command::command(), "postgres ", shown);
    page += &sections(&crate::Cli::command(), "", shown);
    let environment = program.get_after_help().map(ToString::to_string).unwrap_or_default();
    page + ENVIRONMENT + &format!("```text\n{environment}\n```\n")
}

/// The options before the command, or those of `worker`.
fn options(global: bool) -> String {
    let head = "| option | meaning | in a Rust program |\n|---|---|---|\n";
    let groups = GROUPS.iter().filter(|group| group.global == global);
    let rows =
        groups.flat_map(|group| group.options.iter().map(move |option| row(option, group.environment)));
    head.to_owned() + &rows.collect::<String>()
}

fn row(option: &Opt, environment: Option<&str>) -> String {
    let default = option.default.map(|value| format!(" Default: `{value}`.")).unwrap_or_default();
    let setting = option.setting.map(|name| format!(" Setting: `{name}`.")).unwrap_or_default();
    let own_prefix = environment.filter(|prefix| *prefix == "CELERIAC_");
    let variable = own_prefix.map(|prefix| format!(" Variable: `{prefix}{}`.", option.key().to_uppercase()));
    let in_rust = match option.rust {
        InRust::Works if option.rust_help() == option.python_help() => "yes".to_owned(),
        InRust::Works => option.rust_help(),
        InRust::Clap => "yes".to_owned(),
        InRust::Hidden if REFUSED.contains(&option.long) => "refused".to_owned(),
        InRust::Hidden => "without effect".to_owned(),
        InRust::Unknown => "no".to_owned(),
    };
    let (usage, help, variable) = (usage(option), option.python_help(), variable.unwrap_or_default());
    format!("| `{usage}` | {help}{default}{setting}{variable} | {in_rust} |\n")
}

/// A section for each command, except `worker`. `outer` is the command that they belong to.
fn sections(command: &Command, outer: &str, shown: &mut Shown) -> String {
    let visible =
        command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "worker");
    let documented = |command: &Command| {
        let name = format!("{outer}{}", command.get_name());
        if command.has_subcommands() {
            sections(command, &format!("{name} "), shown)
        } else {
            section(command, &name, shown)
        }
    };
    visible.map(documented).collect()
}

fn section(command: &Command, name: &str, shown: &mut Shown) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let mut section = format!("\n## {name}\n\n{about}.\n");
    let arguments: Vec<_> = command.get_arguments().filter(|argument| !argument.is_hide_set()).collect();
    if !arguments.is_empty() {
        section += "\n| argument | meaning |\n|---|---|\n";
        section += &rows(&arguments, name, shown);
    }
    let kind = match name {
        "inspect" => Kind::Inspect,
        "control" => Kind::Control,
        _ => return section,
    };
    let offered = commands::COMMANDS.iter().filter(|command| command.kind == kind && command.visible);
    let names = Vec::from_iter(offered.map(|command| format!("`{}`", command.name))).join(", ");
    section + &format!("\n`--list` describes its commands and their arguments: {names}.\n")
}

/// The rows of a command's arguments. Several that an earlier command has too share one row, which links to it.
fn rows(arguments: &[&Arg], name: &str, shown: &mut Shown) -> String {
    let mut first = |text: &String| shown.entry(text.clone()).or_insert_with(|| name.to_owned()).clone();
    let described = arguments.iter().copied().map(argument).map(|(usage, meaning)| {
        let row = format!("| `{usage}` | {meaning} |\n");
        (first(&row), format!("`{usage}`"), row)
    });
    // Each tuple has the first command with this row, the argument's usage, and the row.
    let text = |rows: &[(String, String, String)]| match rows {
        [(earlier, ..), _, ..] if earlier != name => {
            let usages = Vec::from_iter(rows.iter().map(|(_, usage, _)| usage.as_str())).join(", ");
            format!("| {usages} | See [`{earlier}`](#{}). |\n", earlier.replace(' ', "-"))
        }
        _ => rows.iter().map(|(.., row)| row.as_str()).collect(),
    };
    Vec::from_iter(described).chunk_by(|one, other| one.0 == other.0).map(text).collect()
}

/// The usage and the meaning of an argument or option.
fn argument(argument: &Arg) -> (String, String) {
    let short = argument.get_short().map(|letter| format!("-{letter}"));
    let long = argument.get_long().map(|name| format!("--{name}"));
    let mut usage = short.into_iter().chain(long).collect::<Vec<_>>().join(", ");
    if argument.get_action().takes_values() {
        for value in argument.get_value_names().unwrap_or_default() {
            usage += &format!(" {value}");
        }
    }
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let defaults = argument.get_default_values().iter();
    let defaults: String =
        defaults.map(|value| format!(" Default: `{}`.", value.to_string_lossy())).collect();
    let variable = argument.get_env().map(|name| format!(" Variable: `{}`.", name.to_string_lossy()));
    (usage.trim().to_owned(), format!("{help}.{defaults}{}", variable.unwrap_or_default()))
}

/// With `UPDATE_DOCS=1`, this test writes the page.
#[test]
fn page_is_up_to_date() {
    let file = celeriac_testkit::workspace_root().join("docs/reference/command-line.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&file, page()).unwrap();
    }
    assert_eq!(
        std::fs::read_to_string(&file).unwrap_or_default(),
        page(),
        "run this test with UPDATE_DOCS=1"
    );
}
