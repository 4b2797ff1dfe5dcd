//! Writing out a default that the manual shows changes nothing.

use celeriac_python::report::Report;
use celeriac_worker::RecoverySettings;
use celeriac_worker::settings::GossipMode;

use super::report;

const MANUAL: &str = include_str!("../../../../docs/reference/settings.md");
const APP: &str = "import celery\napp = celery.Celery('proj')\n";

/// The assignment for a row of the manual that shows a single value.
fn assignment(row: &str) -> Option<String> {
    let [_, name, default, values, meaning, _, _] = row.split('|').map(str::trim).collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let text = default.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
    let value = match (default, text) {
        ("false", _) if meaning.ends_with("with Celery 5.7, the default is true.") => {
            "celery.VERSION >= (5, 7)".to_owned()
        }
        ("true", _) => "True".to_owned(),
        ("false", _) => "False".to_owned(),
        ("none", _) => "None".to_owned(),
        (_, Some(text)) if values == "names" => format!("[{text:?}]"),
        (_, Some(text)) => format!("{text:?}"),
        _ => default.parse::<f64>().ok()?.to_string(),
    };
    Some(format!("app.conf[{:?}] = {value}\n", name.strip_prefix('`')?.strip_suffix('`')?))
}

/// All that a worker makes of its settings, in lines.
fn effects(report: &Report) -> Vec<String> {
    let (mut settings, extra) = (report.settings(GossipMode::default()).unwrap(), report.config().unwrap());
    // They only show what the app has set.
    (settings.conf, settings.conf_defaults) = Default::default();
    let recovery = RecoverySettings::new("proj", None, &extra, report.policy().unwrap());
    let others = (report.producer_settings().unwrap(), report.uses_celery_pool());
    format!("{:#?}", (settings, extra.table(), recovery, others)).lines().map(str::to_owned).collect()
}

#[test]
fn writing_out_each_default_changes_nothing() {
    let written: String = MANUAL.lines().filter_map(assignment).collect();
    assert!(written.lines().count() > 80 && written.contains("celeriac_lost_after\"] = 300"), "{written}");
    let [silent, explicit] =
        ["", &written].map(|lines| effects(&report(&format!("{APP}{lines}"), "{}").unwrap()));
    let differences: Vec<_> = silent.iter().zip(&explicit).filter(|(one, other)| one != other).collect();
    assert_eq!((differences, silent.len()), (Vec::new(), explicit.len()));
}
