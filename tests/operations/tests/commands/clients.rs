//! Who runs `inspect`, `call` and the like: the app's Celery, a plugin, or celeriac itself.

use celeriac_testkit::{Process, eventually};

use super::{celeriac, expect};
use crate::project::{DEADLINE, Program, Project};
use crate::signing::with_keys;

const PREFIX: &str = "broker_transport_options = {'global_keyprefix': 'own:'}";
const ASKED: &str = "-t 100 -d w@h";
const WORKER: [&str; 5] = ["-P", "solo", "-n", "w@h", "--without-mingle"];

#[test]
fn signing_and_key_prefix_apply_when_the_environment_names_the_broker() {
    let project =
        with_keys(Project::on_redis(&format!("{}app.conf.{PREFIX}", include_str!("../apps/signing.py"))));
    let _worker = project.worker(Program::Celeriac, &WORKER);
    let events = Process::start(&celeriac(&project, "-A proj events --dump"));
    for (line, text) in [("status", "w@h: OK"), ("inspect cluster", "watch"), ("control revoke a", "flagged")]
    {
        expect(&celeriac(&project, &format!("-A proj {line} {ASKED}")), 0, text);
    }
    eventually(DEADLINE, "an event", || events.stdout().contains("w@h").then_some(()));
}

#[test]
fn the_url_suffices_where_the_app_is_missing_unless_tasks_are_sent_or_erased() {
    let project = Project::on_redis(&format!("import celery\napp = celery.Celery()\napp.conf.{PREFIX}"));
    project.dir.write("settings.py", PREFIX);
    let _worker = project.worker(Program::Celeriac, &WORKER);
    expect(&celeriac(&project, &format!("--config settings status {ASKED}")), 0, "w@h: OK");
    let with_url =
        |line: &str| celeriac(&project, &format!("-b '{}?global_keyprefix=own:' {line}", project.broker));
    project.dir.write("exits.py", "raise SystemExit('SECRET_KEY is not set')");
    for app in ["missing", "exits", "proj"] {
        let status = expect(&with_url(&format!("-A {app} status {ASKED}")), 0, "w@h: OK");
        assert!(status.stderr().contains("without the app's settings"), "{app}");
    }
    for line in ["-A missing call add --queue other", "-A missing purge -f -Q other"] {
        expect(&with_url(line), 2, "The module missing was not found");
    }
    expect(with_url(&format!("-A proj status {ASKED}")).env("VIRTUAL_ENV", "missing"), 0, "w@h: OK");
}

#[test]
fn a_file_celeryconfig_decides_where_tasks_are_sent_and_erased() {
    let project = Project::on_redis("import celery\napp = celery.Celery()");
    expect(&celeriac(&project, "call of_another_app"), 0, "-");
    project.dir.write("celeryconfig.py", PREFIX);
    for _ in 0..2 {
        expect(&celeriac(&project, "call add"), 0, "-");
    }
    expect(&celeriac(&project, "purge -f"), 0, "Purged 2 messages");
    expect(celeriac(&project, "purge -f").env("VIRTUAL_ENV", "missing"), 1, "missing");
    project.dir.write("celeryconfig.py", "raise RuntimeError('SECRET')");
    expect(&celeriac(&project, "purge -f"), 1, "SECRET");
    expect(&celeriac(&project, &format!("-b {} purge -f", project.broker)), 0, "Purged 1 message");
}

#[test]
fn a_plugin_gets_the_command_lines_that_are_not_celeriac_s() {
    let project = Project::on_redis("import celery\napp = celery.Celery()");
    let plugin = "import click
def __getattr__(name):
    return click.Command(name, params=[click.Argument(['word'])], callback=lambda word: print('plugin', word))";
    project.dir.write("plugin.py", plugin);
    std::fs::create_dir(project.dir.path().join("plugin-1.dist-info")).unwrap();
    project.dir.write("plugin-1.dist-info/METADATA", "Name: plugin\nVersion: 1\n");
    let entries = "[celery.commands]\nschedule = plugin:schedule\nmonitor = plugin:monitor\n";
    project.dir.write("plugin-1.dist-info/entry_points.txt", entries);
    for (line, code, text) in [
        ("-A proj schedule export", 0, "plugin export"),
        ("-A proj monitor queues", 0, "plugin queues"),
        ("-A proj failed export", 2, "Usage: celeriac failed"),
        ("-A proj schedule list", 0, "Run the plugin's with `celery`"),
    ] {
        expect(&celeriac(&project, line), code, text);
    }
}
