//! Plays deployments on celeriac and on Celery, and compares from outside what becomes of their tasks.
//!
//! | module | job |
//! |---|---|
//! | `plan` | a deployment, drawn from a seed or fixed as a scenario |
//! | `play` | runs it on real servers, with `app.py` and `client.py` |
//! | `history` | what its tasks and the driver have noted |
//! | `judge` | the counts and their comparison, without I/O |
//! | `trial` | the plays of both workers, their replays, and the report |
//! | `beat` | faults of schedulers, which run no tasks |

mod beat;
mod history;
mod judge;
mod options;
mod plan;
mod play;
mod trial;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;
use std::{env, panic, thread};

use anyhow::{Result, anyhow};

use self::judge::Totals;
use self::options::Options;
use self::plan::Deployment;
use self::play::{Programs, shared_rabbitmq};
use self::trial::{Trial, try_out};
use crate::cloud::Cloud;
use crate::setup::setup;
use crate::test::{build, build_with_clouds};

/// Fails if a deployment does more harm than with Celery, or cannot be played.
///
/// # Errors
/// When the arguments are wrong, or something does not compile.
pub fn chaos(args: &[&str]) -> Result<ExitCode> {
    let has_passed = if let ["--beat", args @ ..] = args {
        beat::play(args)?
    } else {
        let options = Options::parse(args)?;
        if options.only_lists {
            options.deployments.iter().for_each(|deployment| println!("{deployment}"));
            return Ok(ExitCode::SUCCESS);
        }
        summarize(&try_all(&options, &programs(&options)?))
    };
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn programs(Options { deployments, program, .. }: &Options) -> Result<Programs> {
    let python = setup()?;
    let tested = match program {
        Some("celery") => python.with_file_name("celery"),
        Some(path) => Path::new(path).canonicalize()?,
        None => {
            let has_clouds = deployments.iter().any(|deployment| Cloud::NAMES.contains(&deployment.broker));
            if has_clouds { build_with_clouds() } else { build() }?;
            env::current_exe()?.with_file_name("celeriac")
        }
    };
    Ok(Programs { celery: python.with_file_name("celery"), python, tested })
}

fn try_all<'a>(options: &'a Options, programs: &Programs) -> Vec<(&'a Deployment, Result<Trial>)> {
    let _rabbitmq = options.deployments.iter().find_map(shared_rabbitmq);
    let (queue, trials) = (Mutex::new(options.deployments.iter()), Mutex::new(Vec::new()));
    let work = || {
        while let Some(deployment) = queue.lock().ok().and_then(|mut queue| queue.next()) {
            // The testkit panics when a server fails.
            let trial = panic::catch_unwind(|| try_out(deployment, programs, options.replays));
            let trial = trial.unwrap_or_else(|_| Err(anyhow!("a server has failed")));
            match &trial {
                Ok(trial) => println!("{}", trial.report),
                Err(error) => println!("{deployment}\n  FAILED to run: {error:#}"),
            }
            trials
                .lock()
                .iter_mut()
                .zip([trial])
                .for_each(|(trials, trial)| trials.push((deployment, trial)));
        }
    };
    thread::scope(|scope| (0..options.at_once).for_each(|_| drop(scope.spawn(work))));
    trials.into_inner().unwrap_or_default()
}

/// Returns whether all have passed.
fn summarize(trials: &[(&Deployment, Result<Trial>)]) -> bool {
    let played = || trials.iter().filter_map(|(_, trial)| trial.as_ref().ok());
    println!(
        "\n{} deployments, {} starts of tasks. {} were run again.",
        trials.len(),
        played().map(|trial| trial.starts).sum::<usize>(),
        played().filter(|trial| trial.is_replayed).count(),
    );
    let mut failed = 0;
    for (Deployment { name, .. }, trial) in trials {
        let faults: Vec<_> = match trial {
            Ok(trial) => trial.failures.iter().map(|harm| format!("{harm:?}")).collect(),
            Err(_) => vec!["it could not be run".to_owned()],
        };
        if !faults.is_empty() {
            println!("{name}: {}", faults.join("; "));
            failed += 1;
        }
    }
    let totals: Totals = played().flat_map(|trial| trial.pairs.iter().copied()).collect();
    println!("{totals}{} passed, {failed} failed", trials.len() - failed);
    failed == 0 && totals.have_passed()
}
