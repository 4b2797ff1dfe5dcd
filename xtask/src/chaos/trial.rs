//! Plays and judges one deployment, and plays it again with Celery's workers if it breaks a rule.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

use anyhow::Result;
use celeriac_testkit::workspace_root;

use super::history::{History, NEVER, now};
use super::judge::{Judge, Symptom, Violation};
use super::plan::Deployment;
use super::play::{Played, Programs, play};

type BySymptom = BTreeMap<Symptom, Vec<Violation>>;

/// What a deployment has shown.
pub struct Trial {
    pub starts: usize,
    /// What has no excuse, what Celery's workers show too, and the listed prices.
    pub unexcused: Vec<Symptom>,
    pub shared: Vec<Symptom>,
    pub listed: Vec<Symptom>,
    /// A line, and for each unexcused symptom the timeline of a task.
    pub report: String,
}

/// Keeps the logs of a deployment that breaks a rule in `target/chaos`, with its `violations`.
///
/// # Errors
/// When the deployment cannot be played.
pub fn try_out(deployment: &Deployment, programs: &Programs, replays: usize) -> Result<Trial> {
    let logs = workspace_root().join("target/chaos").join(deployment.name.replace(' ', "-"));
    let (_, begun) = (fs::remove_dir_all(&logs), now());
    let Played { history, memory } = play(deployment, programs, &logs, &[])?;
    let judge = Judge { deployment, history: &history };
    let (listed, found): (Vec<_>, _) = judge.violations().into_iter().partition(|one| one.is_listed);
    let (listed, mut found, mut shared) = (group(&judge, listed), group(&judge, found), Vec::new());
    let mut report = format!("{}: {} starts in {:.0} s", deployment.name, history.starts, now() - begun);
    if let handovers @ 1.. = history.runs.values().flatten().filter(|run| run.paused < NEVER).count() {
        write!(report, ", {handovers} handovers")?;
    }
    if let [first, _, .., last] = memory[..] {
        write!(report, ", {first:.1} to {last:.1} MiB")?;
    }
    listed.keys().try_for_each(|symptom| write!(report, "; a listed price: {symptom}"))?;
    if found.is_empty() {
        fs::remove_dir_all(&logs)?;
    } else {
        fs::write(logs.join("violations"), describe(deployment, &history, &found)?)?;
    }
    for replay in 1..=replays {
        if found.is_empty() || deployment.demands.is_strict || found.keys().any(|one| !one.can_be_excused()) {
            break;
        }
        let (celery, logs) = (
            Programs { tested: programs.celery.clone(), ..programs.clone() },
            logs.join(format!("celery-{replay}")),
        );
        let history = &play(deployment, &celery, &logs, &Vec::from_iter(found.keys().copied()))?.history;
        let judge = Judge { deployment, history };
        let mut of_celery = group(&judge, judge.violations());
        of_celery.retain(|symptom, _| found.contains_key(symptom));
        fs::write(logs.join("violations"), describe(deployment, history, &of_celery)?)?;
        for (symptom, theirs) in of_celery {
            if let Some(own) = found.remove(&symptom) {
                write!(report, "; {symptom}: {} times, and with Celery {} times", own.len(), theirs.len())?;
                shared.push(symptom);
            }
        }
    }
    if !found.is_empty() {
        write!(report, "; FAILED, see {}\n{}", logs.display(), describe(deployment, &history, &found)?)?;
    }
    let [unexcused, listed] = [found, listed].map(|symptoms| symptoms.into_keys().collect());
    Ok(Trial { starts: history.starts, unexcused, shared, listed, report })
}

/// The deployment, and for each symptom the timeline of its first call.
fn describe(deployment: &Deployment, history: &History, found: &BySymptom) -> Result<String> {
    let mut text = deployment.to_string();
    for (symptom, violations) in found {
        let calls: Vec<_> = violations.iter().filter_map(|one| one.call).take(10).collect();
        write!(text, "\n  {symptom}, {} times: calls {calls:?}", violations.len())?;
        let call = calls.first().copied();
        call.iter().try_for_each(|call| write!(text, "\n  {call}: {:?}", deployment.calls[*call]))?;
        history.timeline(call).iter().try_for_each(|line| write!(text, "\n  {line}"))?;
    }
    Ok(text)
}

fn group(judge: &Judge, violations: Vec<Violation>) -> BySymptom {
    let mut groups = BySymptom::new();
    violations.into_iter().for_each(|one| groups.entry(judge.symptom(&one)).or_default().push(one));
    groups
}
