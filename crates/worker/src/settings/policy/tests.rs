use super::*;

/// Settings without their prefix, and the rules that the last one adds to those of the others, or removes.
const CASES: [(&str, &str); 12] = [
    ("delivery=standard", "-is_adaptive"),
    ("delivery=celery recovery=true", "+recovers +returns_early"),
    ("delivery=celery early_return=true", "+returns_early"),
    ("delivery=celery lost_after=60", ""),
    ("recovery=false", "-recovers"),
    ("recovery=true early_return=true", ""),
    ("lost_after=299", ""),
    ("lost_after=301", ""),
    ("recovery_backoff=60", ""),
    ("fail_unknown_outcomes=true", "+fails_unknown_outcomes"),
    ("wait_for_first_run=true", "+waits_for_first_run"),
    ("restart_late_tasks=true", "+restarts_late_tasks"),
];

fn config(settings: &[(impl AsRef<str>, &str)]) -> Config {
    let mut config = Config::default();
    for (name, text) in settings {
        let flag = crate::settings::text::flag(text).ok();
        match name.as_ref() {
            "celeriac_fast_paths" => config.celeriac_fast_paths = flag,
            "celeriac_follow_sentinel" => config.celeriac_follow_sentinel = flag,
            "celeriac_hold_results" => config.celeriac_hold_results = flag,
            "celeriac_shield_tasks" => config.celeriac_shield_tasks = flag,
            name => config.set(name, text).unwrap(),
        }
    }
    config
}

pub(crate) fn policy(settings: &[(impl AsRef<str>, &str)]) -> Policy {
    Policy::of_python(&config(settings)).unwrap()
}

#[test]
fn a_flag_without_its_cure_is_refused() {
    for (flag, cure) in [
        ("celeriac_fail_unknown_outcomes", "celeriac_recovery"),
        ("celeriac_wait_for_first_run", "celeriac_recovery"),
        ("celeriac_restart_late_tasks", "celeriac_early_return"),
    ] {
        let error = Policy::new(&config(&[(flag, "true"), (cure, "false")])).unwrap_err();
        assert_eq!(error.to_string(), format!("{flag}: it needs {cure}, which is off"));
    }
}

#[test]
fn a_setting_changes_only_its_rules() {
    for (line, expected) in CASES {
        let pairs = line.split(' ').map(|pair| pair.split_once('=').unwrap());
        let settings = Vec::from_iter(pairs.map(|(name, text)| (format!("celeriac_{name}"), text)));
        let (before, after) = (policy(&settings[..settings.len() - 1]).names(), policy(&settings).names());
        let added = after.iter().filter(|rule| !before.contains(rule)).map(|rule| format!("+{rule}"));
        let removed = before.iter().filter(|rule| !after.contains(rule)).map(|rule| format!("-{rule}"));
        assert_eq!(Vec::from_iter(added.chain(removed)).join(" "), expected, "{line}");
    }
}

#[test]
fn no_rule_holds_under_the_preset() {
    assert_eq!(policy(&[("celeriac_delivery", "celery")]).names(), [""; 0]);
}

#[test]
fn a_limit_on_deliveries_asks_for_protection_from_poison_tasks() {
    let rules = Policy::default().with_max_deliveries(Some(3));
    assert!(rules.guards_against_poison && rules.always_waits());
    for (limit, guards) in [(None, false), (Some(0), false), (Some(3), true)] {
        let config = Config { celeriac_max_deliveries: limit, ..Config::default() };
        assert_eq!(Policy::of_python(&config).unwrap().guards_against_poison, guards, "{limit:?}");
    }
}
