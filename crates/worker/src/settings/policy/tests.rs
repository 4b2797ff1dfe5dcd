use super::*;

/// Settings without their prefix, and the rules that the last one adds to those of the others, or removes.
const CASES: [(&str, &str); 14] = [
    ("delivery=standard", "-is_adaptive -defers_late_results"),
    ("delivery=standard rebalance_quorum=true", "+is_adaptive +adapts_quorum_queues +defers_late_results"),
    ("delivery=standard fast_paths=true", "+defers_late_results"),
    ("delivery=celery recovery=default", "+recovers +returns_early"),
    ("delivery=celery lost_after=60", "+returns_early"),
    ("recovery=false", "-recovers"),
    ("recovery=true", "+fails_when_unsure +fails_despite_backlog +always_waits"),
    ("lost_after=60", "+fails_when_unsure +always_waits +waits_for_silent_workers"),
    ("early_return=true", "+restarts_early"),
    ("lost_after=300", ""),
    ("lost_after=600", "+always_waits +waits_for_silent_workers"),
    ("recovery_backoff=60", "+always_waits +guards_against_poison"),
    ("recovery=false recovery_backoff=60", ""),
    ("hold_results=true", "+tasks_wait_for_store"),
];

pub fn policy(settings: &[(impl AsRef<str>, &str)]) -> Policy {
    let (mut config, mut python) = (ExtraConfig::default(), PythonOnlyConfig::default());
    for (name, text) in settings {
        python.set(name.as_ref(), text).or_else(|_| config.set(name.as_ref(), text)).unwrap();
    }
    Policy::new(&config, Some(&python))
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
    assert!(rules.guards_against_poison && rules.always_waits);
}
