//! Other users cannot read the files that have arguments, and the umask decides about the group.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use crate::project::{Program, Project, start, stop};

const APP: &str = "
import os
from celery import Celery
os.umask(0o002)
app = Celery('proj')
app.conf.update(celeriac_limits_url='sqlite:///kept/limits', worker_state_db='kept/state')
app.conf.beat_schedule = {'often': {'task': 'reset', 'schedule': 0.1, 'args': ['secret']}}
@app.task(name='reset', concurrency_limit=1)
def reset(token): pass
";

#[test]
fn new_files_are_private_and_old_ones_keep_their_mode() {
    let mut project = Project::on_sqlite(APP);
    let kept = project.dir.path().join("kept");
    project.broker = format!("sqla+sqlite:///{}/broker", kept.display());
    project.backend = format!("db+sqlite:///{}/results", kept.display());
    fs::create_dir(&kept).unwrap();
    let mode = |name: &str| fs::metadata(kept.join(name)).unwrap().permissions().mode() & 0o777;
    let run = || {
        let line = "worker -l info -P solo --umask 002";
        start(&project.line(Program::Celeriac, line), "succeeded in")
    };

    let line = "beat -l info -s kept/schedule";
    let beat = start(&project.line(Program::Celeriac, line), "Sending due task");
    let worker = run();
    for name in ["broker", "broker-wal", "broker-shm", "limits", "limits-wal", "results", "state.celeriac"] {
        assert_eq!(mode(name), 0o660, "{name}");
    }
    stop(&beat);
    stop(&worker);
    let names = fs::read_dir(&kept).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    // Locks are empty, and the index of the simplest dbm has no values.
    let is_harmless =
        |name: &str| [".dir", ".bak"].iter().any(|end| name.ends_with(end)) || name.contains("owner");
    let names: Vec<_> = names.filter(|name| !is_harmless(name)).collect();
    assert!(names.iter().any(|name| name.starts_with("schedule")), "{names:?}");
    names.iter().for_each(|name| assert_eq!(mode(name), 0o660, "{name}"));

    fs::set_permissions(kept.join("broker"), Permissions::from_mode(0o644)).unwrap();
    project.in_app("reset.delay('secret')");
    stop(&run());
    assert_eq!(mode("broker"), 0o644);
}
