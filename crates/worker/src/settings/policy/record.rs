//! Compares the rules for each combination of settings with a record of them. Released settings keep their meaning, so
//! an answer in the record must not change.
//!
//! Each answer is a decision tree, which leaves out the settings that make no difference. `-` means that nothing asks.

use std::time::Duration;

use celeriac_protocol::{Map, Value};

use crate::settings::config::tests::App;
use crate::settings::recovery::RecoverySettings;
use crate::settings::{DeliveryMode, ExtraConfig};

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
        let config = config(case).with_preset();
        let log = RecoverySettings::new("app", None, &config);
        let has_limit = case.contains(&("max_deliveries", "3"));
        let guards = has_limit || log.chosen.backoff && !log.backoff.is_zero();
        let of_log = |rule: bool| if config.celeriac_recovery { rule.to_string() } else { "-".to_owned() };
        let returns_early = config.is_on(config.celeriac_early_return);
        let listed = config.cures(|_| None);
        assert_eq!((listed[0].1, listed[1].1), (config.celeriac_recovery, returns_early));
        vec![
            ("recovers", config.celeriac_recovery.to_string()),
            ("returns_early", returns_early.to_string()),
            ("lost_after", log.lost_after.unwrap_or_default().as_secs().to_string()),
            ("fails_when_unsure", of_log(log.fails_when_unsure)),
            ("fails_despite_backlog", of_log(log.chosen.recovery)),
            ("always_waits", of_log(log.chosen.recovery || log.chosen.lost_after || guards)),
            ("waits_for_silent_workers", of_log(log.chosen.lost_after)),
            ("guards_against_poison", of_log(guards)),
            ("inspect conf: recovery", config.celeriac_recovery.to_string()),
            ("inspect conf: lost_after", config.celeriac_lost_after.as_secs().to_string()),
            ("inspect conf: early_return", format!("{:?}", config.celeriac_early_return)),
        ]
    });
}

#[test]
fn the_rules_of_delivery_are_as_recorded() {
    let switches = OTHERS.into_iter().chain(["recovery", "early_return"]).map(|name| (name, SWITCH));
    let axes: Vec<_> = switches.chain([DELIVERY, SOURCE]).collect();
    compare("delivery", &axes, |case| {
        let config = config(case).with_preset();
        vec![
            ("is_adaptive", config.is_adaptive().to_string()),
            ("adapts_quorum_queues", config.celeriac_rebalance_quorum.to_string()),
            ("renews_leases", config.is_on(config.celeriac_renew_leases).to_string()),
            ("skips_repeats", config.skips_repeats().to_string()),
            ("fetches_past_countdowns", config.is_on(config.celeriac_fetch_past_countdowns).to_string()),
            ("inspect conf: renew_leases", format!("{:?}", config.celeriac_renew_leases)),
            ("inspect conf: skip_repeats", format!("{:?}", config.celeriac_skip_repeats)),
            ("inspect conf: fetch_past_countdowns", format!("{:?}", config.celeriac_fetch_past_countdowns)),
        ]
    });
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
    if !case.contains(&("source", "python")) {
        return config;
    }
    let celeriac_delivery = config.celeriac_delivery.or(Some(DeliveryMode::Standard));
    ExtraConfig { celeriac_delivery, ..ExtraConfig::from_app(&app(case)).unwrap() }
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
