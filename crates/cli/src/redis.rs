//! `celeriac redis doctor`: finds problems in a Redis that is used as a broker.

use std::process::ExitCode;

use anyhow::{Context, Result};
use celeriac::__private::variable;
use celeriac::cli::parts::{Align, align_columns};
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, Value};
use celeriac_redis::RedisTransport;
use celeriac_redis::doctor::{Doctor, Life, Report};
use clap::Subcommand;

use crate::print::{clean, say};

const DEFAULT: &str = "redis://127.0.0.1:6379/0";

/// What is done to it.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show queues, held messages and problems; exit with 1 if there is a problem.
    Doctor {
        /// Repair the problems that are safe to repair.
        #[arg(long, conflicts_with = "dry_run")]
        fix: bool,
        /// Change nothing (the default).
        #[arg(long)]
        dry_run: bool,
        /// Print the report as one line of JSON.
        #[arg(short, long)]
        json: bool,
        /// The broker's URL, with its transport options as parameters; CELERY_BROKER_URL by default.
        #[arg(short, long, value_name = "URL")]
        broker: Option<String>,
    },
}

/// Runs a command. `broker` is the URL before the command; the option after it takes precedence.
pub fn run(command: &Command, broker: Option<String>) -> Result<ExitCode> {
    let Command::Doctor { fix, json, broker: own, .. } = command;
    let url = own.clone().or(broker).or_else(|| variable("CELERY_BROKER_URL"));
    let transport: RedisTransport = url.as_deref().unwrap_or(DEFAULT).parse()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the async runtime")?.block_on(async {
        celeriac_redis::serve_here(); // the connections use this runtime, and need no thread of their own
        let doctor = Doctor::open(&transport).await?;
        let report = doctor.examine().await?;
        let done = if *fix { doctor.mend(&report).await? } else { Vec::new() };
        doctor.close().await;
        match json {
            true => say(&as_json(&report, &done)?),
            false => show(&report, *fix, &done),
        }
        Ok(if report.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    })
}

fn show(report: &Report, fix: bool, done: &[String]) {
    let server = &report.server;
    let mebibytes = server.used_memory >> 20;
    match server.version.is_empty() {
        true => say("Redis; this user is not allowed to run INFO"),
        false => say(&format!("Redis {}, {mebibytes} MiB used, {}", server.version, server.policy)),
    }
    let steps = report.queues.first().into_iter().flat_map(|queue| &queue.lengths);
    let steps = steps.map(|(step, _)| format!("Priority {step}")).collect();
    let head = [vec!["Queue".to_owned()], steps, vec!["Consumers".to_owned()]].concat();
    let rows = report.queues.iter().map(|queue| {
        let length = |length: &Option<u64>| length.map_or("no list".to_owned(), |length| length.to_string());
        let lengths = queue.lengths.iter().map(|(_, found)| length(found)).collect();
        [vec![queue.name.clone()], lengths, vec![queue.consumers.to_string()]].concat()
    });
    table(&head, rows);
    // A holder is a connection of celeriac, or all Python workers together, with unacknowledged messages.
    let head = ["Held by", "State", "Messages", "Oldest"].map(str::to_owned);
    let rows = report.holders.iter().map(|holder| {
        let owner = holder.owner.clone().unwrap_or_else(|| "Python's workers".to_owned());
        let oldest = format!("{} s", holder.oldest.as_secs());
        vec![owner, life(holder.life).to_owned(), holder.held.to_string(), oldest]
    });
    table(&head, rows);
    // The last column counts the bindings of the transient queues of Python workers and clients.
    let head = ["Exchange", "Bindings", "Python's transient"].map(str::to_owned);
    let rows = report
        .bindings
        .iter()
        .map(|(exchange, count, transient)| vec![exchange.clone(), count.to_string(), transient.to_string()]);
    table(&head, rows);
    if report.is_partial {
        say("\nThis report is incomplete: there are too many entries, or this user may not read them all.");
    }
    if report.findings.is_empty() {
        return say("\nNo problems found.");
    }
    say("");
    for finding in &report.findings {
        let hint = if finding.remedy.is_some() && !fix { " (--fix repairs this)" } else { "" };
        say(&format!("- {}{hint}", clean(&finding.text)));
    }
    if fix {
        say("\nMended:");
        done.iter().for_each(|line| say(&format!("- {}", clean(line))));
    }
}

fn table(head: &[String], rows: impl Iterator<Item = Vec<String>>) {
    let mut table = vec![head.to_vec()];
    table.extend(rows.map(|row| row.iter().map(|cell| clean(cell)).collect()));
    if table.len() > 1 {
        say(&format!("\n{}", align_columns(&table, Align::Right, /* max_width */ usize::MAX).join("\n")));
    }
}

fn life(life: Life) -> &'static str {
    match life {
        Life::Alive => "alive",
        Life::Dead => "dead",
        Life::Unknown => "unknown",
    }
}

fn as_json(report: &Report, done: &[String]) -> Result<String> {
    let queues = report.queues.iter().map(|queue| {
        let lengths = queue.lengths.iter().map(|(step, length)| (step.to_string(), (*length).into()));
        object([
            ("name", queue.name.clone().into()),
            ("lengths", Value::Map(lengths.collect())),
            ("consumers", queue.consumers.into()),
        ])
    });
    let holders = report.holders.iter().map(|holder| {
        object([
            ("owner", holder.owner.clone().into()),
            ("state", life(holder.life).into()),
            ("held", holder.held.into()),
            ("oldest", holder.oldest.as_secs().into()),
        ])
    });
    let bindings = report.bindings.iter().cloned().map(|(exchange, count, transient)| {
        object([("exchange", exchange.into()), ("bindings", count.into()), ("transient", transient.into())])
    });
    let findings = report.findings.iter().map(|finding| {
        object([("text", finding.text.clone().into()), ("mendable", finding.remedy.is_some().into())])
    });
    let server = object([
        ("version", report.server.version.clone().into()),
        ("used_memory", report.server.used_memory.into()),
        ("maxmemory_policy", report.server.policy.clone().into()),
        ("aof", report.server.has_aof.into()),
    ]);
    let all = object([
        ("server", server),
        // Whether nobody else is connected to this database.
        ("alone", report.alone.into()),
        ("partial", report.is_partial.into()),
        ("queues", Value::List(queues.collect())),
        ("holders", Value::List(holders.collect())),
        ("bindings", Value::List(bindings.collect())),
        ("findings", Value::List(findings.collect())),
        ("mended", Value::List(done.iter().cloned().map(Value::from).collect())),
    ]);
    let body = codec::encode(&all, Serializer::Json, None)?;
    Ok(String::from_utf8(body.data.to_vec())?)
}

fn object<const N: usize>(fields: [(&'static str, Value); N]) -> Value {
    Map::from_iter(fields).into()
}
