//! Plays and judges one deployment, and plays it again with Celery's workers if it breaks a rule.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use super::history::{History, now};
use super::judge::{Judge, Rule, Violation};
use super::plan::Deployment;
use super::play::{Played, Programs, play};

type ByRule = BTreeMap<Rule, Vec<Violation>>;

/// What a deployment has shown.
pub struct Trial {
    pub starts: usize,
    /// The rules that are broken without an excuse, those that Celery's workers break too, and the listed prices.
    pub unexcused: Vec<Rule>,
    pub shared: Vec<Rule>,
    pub listed: Vec<Rule>,
    /// A line, and for each unexcused rule the timeline of a task.
    pub report: String,
}

/// Keeps the logs of a deployment that breaks a rule in `target/chaos`, with its `violations`.
///
/// # Errors
/// When the deployment cannot be played.
pub fn try_out(deployment: &Deployment, programs: &Programs) -> Result<Trial> {
    let logs = workspace_root().join("target/chaos").join(deployment.name.replace(' ', "-"));
    let (_, begun) = (fs::remove_dir_all(&logs), now());
    let Played { history, memory } = play(deployment, programs, &logs, &[])?;
    let (listed, found): (Vec<_>, _) =
        Judge { deployment, history: &history }.violations().into_iter().partition(|one| one.is_listed);
    let (listed, mut found, mut shared) = (by_rule(listed), by_rule(found), Vec::new());
    let mut report = format!("{}: {} starts in {:.0} s", deployment.name, history.starts, now() - begun);
    if let [first, _, .., last] = memory[..] {
        write!(report, ", {first:.1} to {last:.1} MiB")?;
    }
    listed.keys().try_for_each(|rule| write!(report, "; a listed price: {rule}"))?;
    if found.is_empty() {
        fs::remove_dir_all(&logs)?;
    } else {
        fs::write(logs.join("violations"), describe(deployment, &history, &found)?)?;
    }
    if !found.is_empty() && !deployment.demands.is_strict {
        let (celery, logs) =
            (Programs { tested: programs.celery.clone(), ..programs.clone() }, logs.join("celery"));
        let history = &play(deployment, &celery, &logs, &Vec::from_iter(found.keys().copied()))?.history;
        let mut of_celery = by_rule(Judge { deployment, history }.violations());
        of_celery.retain(|rule, _| found.contains_key(rule));
        fs::write(logs.join("violations"), describe(deployment, history, &of_celery)?)?;
        for (rule, theirs) in of_celery {
            if let Some(own) = found.remove(&rule) {
                write!(report, "; {rule}: {} times, and with Celery {} times", own.len(), theirs.len())?;
                shared.push(rule);
            }
        }
    }
    if !found.is_empty() {
        write!(report, "; FAILED, see {}\n{}", logs.display(), describe(deployment, &history, &found)?)?;
    }
    let [unexcused, listed] = [found, listed].map(|rules| rules.into_keys().collect());
    Ok(Trial { starts: history.starts, unexcused, shared, listed, report })
}

/// The deployment, and for each broken rule the timeline of its first call.
fn describe(deployment: &Deployment, history: &History, found: &ByRule) -> Result<String> {
    let mut text = deployment.to_string();
    for (rule, violations) in found {
        let calls: Vec<_> = violations.iter().filter_map(|one| one.call).take(10).collect();
        write!(text, "\n  {rule}, {} times: calls {calls:?}", violations.len())?;
        let call = calls.first().copied();
        call.iter().try_for_each(|call| write!(text, "\n  {call}: {:?}", deployment.calls[*call]))?;
        history.timeline(call).iter().try_for_each(|line| write!(text, "\n  {line}"))?;
    }
    Ok(text)
}

fn by_rule(violations: Vec<Violation>) -> ByRule {
    let mut rules = ByRule::new();
    violations.into_iter().for_each(|violation| rules.entry(violation.rule).or_default().push(violation));
    rules
}
