//! Plays and judges one deployment, and plays it again with Celery's workers if it breaks a rule.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use super::history::now;
use super::judge::{Judge, Rule, Violation};
use super::plan::Deployment;
use super::play::{Played, Programs, play};

/// What a deployment has shown.
#[derive(Default)]
pub struct Trial {
    pub starts: usize,
    /// The rules that are broken without an excuse, those that Celery's workers break too, and the listed prices.
    pub unexcused: Vec<Rule>,
    pub shared: Vec<Rule>,
    pub listed: Vec<Rule>,
    /// A line, and for each unexcused rule the timeline of a task.
    pub report: String,
}

/// Keeps the logs of a deployment that fails in `target/chaos`.
///
/// # Errors
/// When the deployment cannot be played.
pub fn try_out(deployment: &Deployment, programs: &Programs) -> Result<Trial> {
    let (logs, begun) =
        (workspace_root().join("target/chaos").join(deployment.name.replace(' ', "-")), now());
    let _ = fs::remove_dir_all(&logs);
    let Played { history, memory } = play(deployment, programs, &logs)?;
    let (listed, found): (Vec<_>, _) =
        Judge { deployment, history: &history }.violations().into_iter().partition(|one| one.is_listed);
    let mut found = by_rule(found);
    let mut trial =
        Trial { starts: history.starts, listed: by_rule(listed).into_keys().collect(), ..Trial::default() };
    if !found.is_empty() && !deployment.demands.is_strict {
        let celery = Programs { tested: programs.celery.clone(), ..programs.clone() };
        let history = &play(deployment, &celery, &logs.join("celery"))?.history;
        let of_celery = by_rule(Judge { deployment, history }.violations());
        trial.shared = found.keys().copied().filter(|rule| of_celery.contains_key(rule)).collect();
    }

    let report = &mut trial.report;
    write!(report, "{}: {} starts in {:.0} s", deployment.name, history.starts, now() - begun)?;
    if let [first, _, .., last] = memory[..] {
        write!(report, ", {first:.1} to {last:.1} MiB")?;
    }
    trial.listed.iter().try_for_each(|rule| write!(report, "; a listed price: {rule}"))?;
    for (rule, violations) in trial.shared.iter().filter_map(|rule| found.remove_entry(rule)) {
        write!(report, "; as with Celery: {rule} ({} times)", violations.len())?;
    }
    if found.is_empty() {
        fs::remove_dir_all(&logs)?;
        return Ok(trial);
    }
    write!(report, "; FAILED, see {}\n{deployment}", logs.display())?;
    for (rule, violations) in &found {
        let calls: Vec<_> = violations.iter().filter_map(|one| one.call).take(10).collect();
        write!(report, "\n  {rule}, {} times: calls {calls:?}", violations.len())?;
        let call = calls.first().copied();
        call.iter().try_for_each(|call| write!(report, "\n  {call}: {:?}", deployment.calls[*call]))?;
        history.timeline(call).iter().try_for_each(|line| write!(report, "\n  {line}"))?;
    }
    Ok(Trial { unexcused: found.into_keys().collect(), ..trial })
}

fn by_rule(violations: Vec<Violation>) -> BTreeMap<Rule, Vec<Violation>> {
    let mut rules = BTreeMap::<_, Vec<_>>::new();
    violations.into_iter().for_each(|violation| rules.entry(violation.rule).or_default().push(violation));
    rules
}
