//! Compares the rules for each combination of settings with a record of them. Released settings keep their meaning, so
//! an answer in the record must not change.
//!
//! Each answer is a decision tree, which leaves out the settings that make no difference. `-` means that its cure is off.

use std::time::Duration;

use celeriac_protocol::{Map, Value};

use crate::settings::config::tests::App;
use crate::settings::value::{AppConf, SettingValue};
use crate::settings::{DeliveryMode, ExtraConfig, Policy, PythonOnlyConfig};

/// A setting without its prefix, and its values.
type Axis = (&'static str, &'static [&'static str]);
/// A value for each axis.
type Case<'a> = &'a [(&'static str, &'static str)];
type Answers = Vec<(&'static str, String)>;

const SWITCH: &[&str] = &["unset", "false", "true"];
const DELIVERY: Axis = ("delivery", &["unset", "standard", "adaptive", "celery"]);
/// A Python app, or a Rust program that reads the values as text or assigns them to the fields.
const SOURCE: Axis = ("source", &["python", "text", "field"]);
/// The switches that the axis `others` sets together.
const OTHERS: [&str; 4] = ["rebalance_quorum", "renew_leases", "skip_repeats", "fetch_past_countdowns"];

#[test]
fn the_rules_of_recovery_are_as_recorded() {
    let axes = [
        ("early_return", SWITCH),
        ("recovery", SWITCH),
        ("max_deliveries", &["unset", "3"][..]),
        ("lost_after", &["unset", "0", "60", "300", "600"]),
        DELIVERY,
        ("recovery_backoff", &["unset", "0", "5", "60"]),
        ("others", SWITCH),
        SOURCE,
    ];
    compare("recovery", &axes, |case| {
        let limit = case.contains(&("max_deliveries", "3")).then_some(3);
        let config = config(case);
        let (policy, shown) = (Policy::new(&config, None).with_max_deliveries(limit), config.as_shown());
        let of_log = |rule| within(policy.recovers, rule);
        vec![
            ("recovers", policy.recovers.to_string()),
            ("returns_early", policy.returns_early.to_string()),
            ("lost_after", policy.lost_after.as_secs().to_string()),
            ("fails_when_unsure", of_log(policy.fails_when_unsure)),
            ("fails_despite_backlog", of_log(policy.fails_despite_backlog)),
            ("always_waits", of_log(policy.always_waits)),
            ("waits_for_silent_workers", of_log(policy.waits_for_silent_workers)),
            ("guards_against_poison", of_log(policy.guards_against_poison)),
            ("inspect conf: recovery", shown.celeriac_recovery.to_string()),
            ("inspect conf: lost_after", shown.celeriac_lost_after.as_secs().to_string()),
            ("inspect conf: early_return", format!("{:?}", shown.celeriac_early_return)),
        ]
    });
}

#[test]
fn the_rules_of_delivery_are_as_recorded() {
    let switches = OTHERS.into_iter().chain(["recovery", "early_return"]).map(|name| (name, SWITCH));
    let axes: Vec<_> = switches.chain([DELIVERY, SOURCE]).collect();
    compare("delivery", &axes, |case| {
        let config = config(case);
        let (policy, shown) = (Policy::new(&config, None), config.as_shown());
        vec![
            ("is_adaptive", policy.is_adaptive.to_string()),
            ("adapts_quorum_queues", policy.adapts_quorum_queues.to_string()),
            ("renews_leases", policy.renews_leases.to_string()),
            ("skips_repeats", policy.skips_repeats.to_string()),
            ("fetches_past_countdowns", policy.fetches_past_countdowns.to_string()),
            ("inspect conf: renew_leases", format!("{:?}", shown.celeriac_renew_leases)),
            ("inspect conf: skip_repeats", format!("{:?}", shown.celeriac_skip_repeats)),
            ("inspect conf: fetch_past_countdowns", format!("{:?}", shown.celeriac_fetch_past_countdowns)),
        ]
    });
}

#[test]
fn the_rules_of_python_s_processes_are_as_recorded() {
    let switches = [
        "early_return",
        "recovery",
        "skip_repeats",
        "shield_tasks",
        "hold_results",
        "fast_paths",
        "follow_sentinel",
    ];
    let others = [
        ("rebalance_quorum", &["unset", "true"][..]),
        DELIVERY,
        ("lost_after", &["unset", "60"]),
        ("source", &["python"]),
    ];
    let axes: Vec<_> = switches.into_iter().map(|name| (name, SWITCH)).chain(others).collect();
    compare("python", &axes, |case| {
        let policy = Policy::new(&config(case), Some(&PythonOnlyConfig::from_app(&app(case)).unwrap()));
        vec![
            ("recovers", policy.recovers.to_string()),
            ("returns_early", policy.returns_early.to_string()),
            ("skips_repeats", policy.skips_repeats.to_string()),
            ("shields_tasks", policy.shields_tasks.to_string()),
            ("holds_results", policy.holds_results.to_string()),
            ("tasks_wait_for_store", within(policy.holds_results, policy.tasks_wait_for_store)),
            ("has_fast_paths", policy.has_fast_paths.to_string()),
            ("defers_late_results", within(policy.has_fast_paths, policy.defers_late_results)),
            ("follows_sentinel", policy.follows_sentinel.to_string()),
        ]
    });
}

/// A rule that belongs to a cure, and so never holds without it.
fn within(cure: bool, rule: bool) -> String {
    if cure || rule { rule.to_string() } else { "-".to_owned() }
}

/// The settings that are set, by their full names.
fn settings(case: Case<'_>) -> impl Iterator<Item = (String, &'static str)> {
    let set = case.iter().filter(|(name, value)| *value != "unset" && *name != SOURCE.0);
    set.flat_map(|(name, value)| {
        let names = if *name == "others" { &OTHERS[..] } else { std::slice::from_ref(name) };
        names.iter().map(|name| (format!("celeriac_{name}"), *value))
    })
}

fn app(case: Case<'_>) -> App {
    let value = |text: &str| match (text.parse::<bool>(), text.parse::<i64>()) {
        (Ok(flag), _) => Value::from(flag),
        (_, Ok(number)) => number.into(),
        _ => text.into(),
    };
    App(settings(case).map(|(name, text)| (name, value(text))).collect::<Map>())
}

fn config(case: Case<'_>) -> ExtraConfig {
    if case.contains(&("source", "python")) {
        let app = app(case);
        let mode = app.text("celeriac_delivery").and_then(|text| DeliveryMode::from_text(&text)?.ok());
        let celeriac_delivery = mode.or(Some(DeliveryMode::Standard));
        return ExtraConfig { celeriac_delivery, ..ExtraConfig::from_app(&app).unwrap() };
    }
    let mut config = ExtraConfig::default();
    for (name, text) in settings(case).filter(|(name, _)| name != "celeriac_max_deliveries") {
        let seconds = || Duration::from_secs(text.parse().unwrap());
        match (case.contains(&("source", "field")), name.as_str()) {
            (true, "celeriac_recovery") => config.celeriac_recovery = text == "true",
            (true, "celeriac_lost_after") => config.celeriac_lost_after = seconds(),
            (true, "celeriac_recovery_backoff") => config.celeriac_recovery_backoff = seconds(),
            _ => config.set(&name, text).unwrap(),
        }
    }
    config
}

/// `UPDATE_RECORD=1` writes the record anew.
fn compare(name: &str, axes: &[Axis], answer: impl Fn(Case<'_>) -> Answers) {
    let mut cases = vec![Vec::new()];
    for (name, values) in axes {
        let longer = |case: Vec<_>| values.iter().map(move |value| [&case[..], &[(*name, *value)]].concat());
        cases = cases.into_iter().flat_map(longer).collect();
    }
    let rows: Vec<_> = cases.iter().map(|case| answer(case)).collect();
    let mut text = String::new();
    for (index, (question, _)) in rows[0].iter().enumerate() {
        let column: Vec<_> = rows.iter().map(|row| row[index].1.as_str()).collect();
        text += &format!("{question}{}", tree(&column, axes, 1));
    }
    let file = format!("{}/src/settings/policy/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("UPDATE_RECORD").is_some() {
        std::fs::write(&file, &text).unwrap();
    }
    assert!(std::fs::read_to_string(&file).unwrap() == text, "{file} differs from:\n{text}");
}

fn tree(answers: &[&str], axes: &[Axis], depth: usize) -> String {
    let Some(((name, values), rest)) = axes.split_first() else { return format!(": {}\n", answers[0]) };
    let mut branches: Vec<(Vec<&str>, &[&str])> = Vec::new();
    for (value, part) in values.iter().zip(answers.chunks(answers.len() / values.len())) {
        match branches.iter_mut().find(|(_, other)| *other == part) {
            Some((values, _)) => values.push(value),
            None => branches.push((vec![value], part)),
        }
    }
    if let [(_, part)] = branches[..] {
        return tree(part, rest, depth);
    }
    branches.iter().fold("\n".to_owned(), |text, (values, part)| {
        format!("{text}{}{name} = {}{}", "  ".repeat(depth), values.join(", "), tree(part, rest, depth + 1))
    })
}
