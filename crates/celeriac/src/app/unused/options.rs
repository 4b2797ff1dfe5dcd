//! Finds the options of `#[task]` that do nothing without another option, a parameter or a setting.

use celeriac_worker::{Declaration, Settings, TaskOptions};

use crate::App;

/// Returns a warning for each task and reason. It names only options that stand in the task's attribute.
pub(super) fn ineffective_options(app: &App, settings: &Settings) -> Vec<String> {
    let (registry, has_results) = (app.registry(), app.result_store().name() != "disabled");
    // An exported Python task of the same name adds options, and has warnings of its own.
    let has_twin =
        |name: &str| app.0.exported.as_ref().is_some_and(|exported| exported.twins.contains_key(name));
    let mut lines = Vec::new();
    for name in registry.names() {
        let Some(known) = registry.task(name).filter(|_| !has_twin(name)) else { continue };
        let (task, options) = (&known.declared, &known.options);
        // Code that gets the `Task` can retry, store checkpoints and see the soft time limit by itself.
        let gets_task_handle = task.takes_task || registry.has_middleware();
        let mut found = of_retries(task, options, gets_task_handle);
        found.extend(of_others(task, options, gets_task_handle, settings, has_results));
        found.retain(|finding| finding.applies && task.named_options.contains(&finding.option));
        for same in found.chunk_by(|one, other| one.reason == other.reason) {
            let options = same.iter().map(|finding| finding.option).collect::<Vec<_>>().join(" and ");
            let have = if same.len() == 1 { "has" } else { "have" };
            lines.push(format!("Task {name}: {options} {have} no effect, because {}", same[0].reason));
        }
    }
    lines
}

/// A reason for which an option may have no effect.
struct Finding {
    option: &'static str,
    /// Whether the reason holds for this task.
    applies: bool,
    reason: &'static str,
}

fn finding(option: &'static str, applies: bool, reason: &'static str) -> Finding {
    Finding { option, applies, reason }
}

/// Checks the options of retries. A value that asks for what happens anyway, such as `max_retries = 0`, is no mistake.
fn of_retries(task: &Declaration, options: &TaskOptions, gets_task_handle: bool) -> Vec<Finding> {
    let selects_errors = |name: &&str| ["autoretry_for", "retry_if"].contains(name);
    let is_automatic = options.autoretry || task.named_options.iter().any(selects_errors);
    let (never_retries, backs_off) = (!is_automatic && !gets_task_handle, options.retry_backoff.is_some());
    let never = "nothing asks for a retry; add autoretry, autoretry_for or retry_if";
    let manual =
        "task.retry() does not back off; add autoretry, autoretry_for or retry_if, or call task.retry_in(..)";
    let not_automatic = if never_retries { never } else { manual };
    let why_no_backoff = if is_automatic { "the task has no retry_backoff" } else { not_automatic };
    vec![
        finding("max_retries", never_retries && options.max_retries != Some(0), never),
        match is_automatic {
            true => {
                finding("default_retry_delay", backs_off && !gets_task_handle, "retry_backoff replaces it")
            }
            false => finding("default_retry_delay", never_retries, never),
        },
        finding("retry_backoff", backs_off && !is_automatic, not_automatic),
        finding("retry_backoff_max", !(backs_off && is_automatic), why_no_backoff),
        finding("retry_jitter", options.retry_jitter && !(backs_off && is_automatic), why_no_backoff),
    ]
}

/// Checks the options that are not about retries. `has_results` says that the app has a result store.
fn of_others(
    task: &Declaration,
    options: &TaskOptions,
    gets_task_handle: bool,
    settings: &Settings,
    has_results: bool,
) -> [Finding; 7] {
    let acks_late = options.acks_late.unwrap_or(settings.task_acks_late);
    let ignores_result = options.ignore_result.unwrap_or(settings.task_ignore_result);
    let is_tracked = options.track_started == Some(true);
    let is_soft_too_late =
        options.soft_time_limit.zip(options.time_limit).is_some_and(|(soft, hard)| soft > hard);
    let no_results = "no result_backend is set";
    [
        finding(
            "acks_on_failure_or_timeout",
            options.acks_on_failure_or_timeout == Some(false) && !acks_late,
            "the task is acknowledged before it runs; add acks_late",
        ),
        finding("track_started", is_tracked && has_results && ignores_result, "the task ignores its result"),
        finding("track_started", is_tracked && !has_results, no_results),
        finding(
            "store_errors_even_if_ignored",
            options.store_errors_even_if_ignored == Some(true) && !has_results,
            no_results,
        ),
        finding("soft_time_limit", is_soft_too_late, "time_limit is shorter"),
        finding(
            "soft_time_limit",
            task.is_blocking && !gets_task_handle,
            "a plain fn cannot be stopped; take a Task, and check task.is_over_soft_time_limit()",
        ),
        finding(
            "resumable",
            task.is_resumable && !gets_task_handle,
            "the task has no checkpoints; take a Task, and call task.step(..) or task.each(..)",
        ),
    ]
}
