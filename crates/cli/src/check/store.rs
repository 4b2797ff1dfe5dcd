//! Checks the result store, and the *fast paths*: celeriac's replacements for slow functions of Celery. Python examines
//! both, because the app's own backend stores its results.

use celeriac_protocol::Map;
use serde::Deserialize;

use super::findings::{Area, Findings, Status, without_passwords};
use super::process::AppProcess;
use super::tls::Tls;

/// What `python/celeriac/check/store.py` has found.
#[derive(Deserialize)]
struct Store {
    server: Option<String>,
    /// Set if the connection to a Redis has opened.
    tls: Option<Tls>,
    /// The status, subject, message and advice of each.
    findings: Vec<(Status, String, String, String)>,
    /// Redis refuses Lua scripts, which the fast path `redis_results` needs.
    refuses_scripts: bool,
}

pub async fn examine(process: &AppProcess, findings: &mut Findings) {
    if process.is_stuck() {
        let reason = "the app's process still waits for the broker or a credential provider";
        findings.about(Area::ResultStore, None).not_checked("connection", reason);
        return;
    }
    if let Err(reason) = ask(process, findings).await {
        let advice = "Check result_backend, and that this host can reach the store.";
        findings.about(Area::ResultStore, None).error("connection", reason).advise(advice);
    }
}

async fn ask(process: &AppProcess, findings: &mut Findings) -> Result<(), String> {
    // This creates the backend, which may connect.
    findings.fast_paths = process.ask("fast_paths", Map::new()).await?;
    findings.fast_paths.values_mut().for_each(|state| *state = without_passwords(state));
    let store: Store = process.ask("result_store", Map::new()).await?;
    if let Some(state) = findings.fast_paths.get_mut("redis_results")
        && store.refuses_scripts
        && state == "on"
    {
        "off: Redis refuses the script".clone_into(state);
    }
    findings.has_results_in_redis = store.tls.is_some();
    let mut about = findings.about(Area::ResultStore, store.server.as_deref());
    if let Some(tls) = store.tls {
        tls.report(&Tls::OF_REDIS, &mut about);
    }
    for (status, subject, message, advice) in store.findings {
        about.add(status, &subject, message).advise(advice);
    }
    Ok(())
}
