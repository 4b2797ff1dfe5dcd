//! Prints the findings.

use anyhow::Result;
use serde::Serialize;

use super::findings::{Area, Finding, Findings, Status};
use crate::print::{clean, say};

/// The version of the JSON. Further fields, areas and subjects do not change it.
const FORMAT: u32 = 1;

#[derive(Serialize)]
struct Json<'a> {
    format: u32,
    ready: bool,
    #[serde(flatten)]
    findings: &'a Findings,
}

pub fn print(findings: &Findings, as_json: bool) -> Result<()> {
    if as_json {
        let ready = findings.count(Status::Error) == 0;
        say(&serde_json::to_string(&Json { format: FORMAT, ready, findings })?);
        return Ok(());
    }
    let (errors, others): (Vec<_>, Vec<_>) =
        findings.findings.iter().partition(|finding| finding.status == Status::Error);
    if !errors.is_empty() {
        print_by_area(errors);
        if !others.is_empty() {
            say("");
        }
    }
    print_by_area(others);
    print_fast_paths(findings);
    say(&format!("\n{}", verdict(findings)));
    Ok(())
}

fn print_by_area(mut all: Vec<&Finding>) {
    all.sort_by_key(|finding| finding.area);
    for group in all.chunk_by(|one, next| (one.area, &one.server) == (next.area, &next.server)) {
        say(&heading(group[0]));
        let is_alike = |one: &&Finding, next: &&Finding| {
            (one.status, &one.message, &one.advice) == (next.status, &next.message, &next.advice)
        };
        group.chunk_by(is_alike).for_each(print_together);
    }
}

fn heading(finding: &Finding) -> String {
    let area = match finding.area {
        Area::App => "App",
        Area::Broker => "Broker",
        Area::WriteBroker => "Broker for sending",
        Area::ControlBroker => "Control broker",
        Area::LimitStore => "Limit store",
        Area::ResultStore => "Result store",
        Area::Defaults => "Guarantees",
    };
    finding.server.as_ref().map_or_else(|| area.to_owned(), |server| format!("{area} {}", clean(server)))
}

/// Prints findings that differ only in their subjects.
fn print_together(alike: &[&Finding]) {
    let Some(Finding { status, message, advice, .. }) = alike.first() else { return };
    let label = match status {
        Status::Ok => "ok",
        Status::NotChecked => "not checked",
        Status::Warning => "warning",
        Status::Error => "ERROR",
    };
    let subjects: Vec<_> = alike.iter().map(|finding| finding.subject.as_str()).collect();
    line(label, &format!("{}: {message}", subjects.join(", ")));
    if let Some(advice) = advice {
        line("", advice);
    }
}

fn print_fast_paths(findings: &Findings) {
    let mut paths: Vec<_> = findings.fast_paths.iter().collect();
    if !findings.has_results_in_redis {
        paths.retain(|(name, _)| *name != "redis_results");
    }
    if !paths.is_empty() {
        say("Fast paths");
    }
    paths.sort_by_key(|(_, state)| (*state != "on", *state));
    for alike in paths.chunk_by(|one, next| one.1 == next.1) {
        let names = alike.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
        match alike[0].1.strip_prefix("off: ") {
            Some(reason) => line("off", &format!("{names}: {reason}")),
            None => line("on", &names),
        }
    }
}

fn line(label: &str, text: &str) {
    say(&format!("  {label:<11}  {}", clean(text)));
}

fn verdict(findings: &Findings) -> String {
    let counts = [
        (Status::Error, "error", "errors"),
        (Status::Warning, "warning", "warnings"),
        (Status::NotChecked, "not checked", "not checked"),
    ];
    let counts = counts.into_iter().filter_map(|(status, one, several)| match findings.count(status) {
        0 => None,
        1 => Some(format!("1 {one}")),
        count => Some(format!("{count} {several}")),
    });
    let verdict = if findings.count(Status::Error) == 0 { "Ready" } else { "Not ready" };
    match counts.collect::<Vec<_>>().join(", ") {
        counts if counts.is_empty() => format!("{verdict}."),
        counts => format!("{verdict}: {counts}."),
    }
}
