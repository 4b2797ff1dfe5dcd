//! Plays one deployment on both workers, again while they differ, and reports the comparison.

use std::fmt::Write;
use std::path::Path;
use std::{fs, panic, thread};

use anyhow::Result;
use celeriac_testkit::workspace_root;

use super::history::{History, now};
use super::judge::{Comparison, Count, Harm, Pair, compare};
use super::plan::Deployment;
use super::play::{Programs, play};

/// What a deployment has shown.
pub struct Trial {
    pub starts: usize,
    pub is_replayed: bool,
    pub failures: Vec<Harm>,
    pub pairs: Vec<Pair>,
    /// The counts, and for each failure the timeline of a call on both workers.
    pub report: String,
}

/// Keeps the logs of a deployment in `target/chaos`, with its `report`, if any of our plays has done worse than Celery's.
///
/// # Errors
/// When the deployment cannot be played.
pub fn try_out(deployment: &Deployment, programs: &Programs, replays: usize) -> Result<Trial> {
    let logs = workspace_root().join("target/chaos").join(deployment.name.replace(' ', "-"));
    let (_, begun) = (fs::remove_dir_all(&logs), now());
    let (mut ours, mut celery) = (Vec::new(), Vec::new());
    let comparisons = loop {
        let (own, reference) = play_both(deployment, programs, &logs.join(ours.len().to_string()))?;
        ours.push(own);
        celery.extend(reference);
        let all = compare(deployment, &ours, &celery);
        let standing: Vec<_> = all.iter().filter(|one| one.stands(replays)).collect();
        if standing.is_empty() || ours.len() > replays || standing.iter().any(|one| one.is_absolute()) {
            break all;
        }
    };
    let starts = ours.iter().map(|history| history.starts).sum();
    let mut report = format!("{}: {starts} starts in {:.0} s", deployment.name, now() - begun);
    if let [first, _, .., last] = ours[0].memory[..] {
        write!(report, ", {first:.1} to {last:.1} MiB")?;
    }
    for Comparison { harm, ours, celery, .. } in &comparisons {
        write!(report, "; {harm:?} {:?}", Vec::from_iter(ours.iter().map(|count| count.amount)))?;
        if !celery.is_empty() {
            write!(report, ", Celery {celery:?}")?;
        }
    }
    let failed: Vec<_> = comparisons.iter().filter(|one| one.stands(replays)).collect();
    let pairs: Vec<_> = comparisons.iter().flat_map(Comparison::pairs).collect();
    let differing =
        comparisons.iter().filter(|one| one.stands(replays) || one.pairs().any(|pair| pair.is_worse()));
    let details: String =
        differing.map(|one| describe(deployment, one, &ours, &celery)).collect::<Result<_>>()?;
    if details.is_empty() {
        fs::remove_dir_all(&logs)?;
    } else {
        fs::write(logs.join("report"), format!("{report}\n  {deployment}{details}"))?;
        match failed.is_empty() {
            true => write!(report, "\n  differs, see {}", logs.display())?,
            false => write!(report, "\n  FAILED, see {}\n  {deployment}{details}", logs.display())?,
        }
    }
    Ok(Trial {
        starts,
        is_replayed: ours.len() > 1,
        failures: failed.iter().map(|one| one.harm).collect(),
        pairs,
        report,
    })
}

/// Both play at the same time, so that the machine's load hits them alike.
fn play_both(
    deployment: &Deployment,
    programs: &Programs,
    logs: &Path,
) -> Result<(History, Option<History>)> {
    let reference = Programs { tested: programs.celery.clone(), ..programs.clone() };
    thread::scope(|scope| {
        let celery = scope.spawn(|| {
            (!deployment.demands.is_strict)
                .then(|| play(&deployment.reference(), &reference, &logs.join("celery")))
        });
        let ours = play(deployment, programs, &logs.join("ours"))?;
        Ok((ours, celery.join().unwrap_or_else(|cause| panic::resume_unwind(cause)).transpose()?))
    })
}

fn describe(
    deployment: &Deployment,
    failure: &Comparison,
    ours: &[History],
    celery: &[History],
) -> Result<String> {
    let beyond = failure.ours.iter().position(|count| count.amount > failure.allowed);
    let play = beyond.or_else(|| failure.pairs().position(|pair| pair.is_worse())).unwrap_or(0);
    let Count { amount, example: call } = failure.ours[play];
    let mut text = format!("\n  {:?} is {amount} of at most {} in run {play}", failure.harm, failure.allowed);
    call.iter().try_for_each(|call| write!(text, ", as for {call}: {:?}", deployment.calls[*call]))?;
    for (side, history) in [("ours  ", ours.get(play)), ("Celery", celery.get(play))] {
        for line in history.iter().flat_map(|history| history.timeline(call)) {
            write!(text, "\n    {side} {line}")?;
        }
    }
    Ok(text)
}
