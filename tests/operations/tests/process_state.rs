//! The worker obeys what the app changes in its process during its import.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use crate::project::{DEADLINE, Program, Project, stop};

const APP: &str = "import logging, os, resource, time\nimport celery.app.trace, celery.worker.state\n\
                   app = celery.Celery('proj')\n@app.task(name='work')\ndef work(): pass\n";
const OPTIONS: [&str; 3] = ["-c", "1", "--without-mingle"];

fn log_of(project: &Project) -> String {
    let worker = project.worker(Program::Celeriac, &OPTIONS);
    project.in_app("work.apply_async(task_id='secret').get(100)");
    stop(&worker);
    worker.log()
}

#[test]
fn log_lines_are_those_that_python_would_write() {
    for (change, line) in [
        ("celery.app.trace.LOG_RECEIVED = 'Got %(id)s'", "] Got secret"),
        ("logging.addLevelName(20, 'NOTE')", "NOTE/MainProcess] Task"),
        ("logging.Formatter.default_msec_format = '%s.%03dZ'", "Z: INFO/MainProcess] Task"),
        ("app.conf.worker_log_format = '%(name)s %(message)s'", "celery.worker.strategy Task"),
        (
            "logging.Handler.format = lambda _, record, old=logging.Handler.format: old(_, record).replace('secret', '*')",
            "work[*] received",
        ),
    ] {
        let log = log_of(&Project::on_redis(&format!("{APP}{change}")));
        assert!(log.contains(line) && !log.contains("größe"), "{change}: {log}");
    }
}

#[test]
fn the_directory_the_limits_and_the_constants_of_the_app_apply() {
    let changes = "os.makedirs('inner', exist_ok=True), os.chdir('inner'), os.umask(0o077)\n\
                   resource.setrlimit(resource.RLIMIT_NOFILE, (777, 777))\ncelery.worker.state.revoked.maxlen = 2";
    let project = Project::on_redis(&format!("{APP}{changes}"));
    let worker = project.worker(Program::Celeriac, &["-P", "solo", "--without-mingle", "--pidfile", "w.pid"]);
    assert_eq!(fs::metadata(project.dir.path().join("inner/w.pid")).unwrap().permissions().mode() & 0o077, 0);
    let seen = project.in_app(
        "app.control.revoke(list('abc'))\nprint(len(*app.control.inspect(limit=1, timeout=100).revoked().values()))\n\
         pid = open('w.pid').read().strip()\nimport subprocess\n\
         print(resource.prlimit(int(subprocess.check_output(['pgrep', '-P', pid])), resource.RLIMIT_NOFILE)[0])",
    );
    assert_eq!(seen, "2\n777");
    stop(&worker);
}

#[test]
fn bytecode_is_cached_unless_it_is_damaged_or_others_could_change_it() {
    let project = Project::on_redis(APP);
    let temporary = project.dir.path().to_owned();
    let project = project.with("TMPDIR", temporary.display().to_string()).with("PYTHONDONTWRITEBYTECODE", "");
    let run = || stop(&project.worker(Program::Celeriac, &OPTIONS));
    let find = |folder, part| {
        fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .find(|path| path.to_string_lossy().contains(part))
            .unwrap()
    };
    run();
    let folder = find(temporary, "-bytecode");
    let file = find(folder.clone(), "celeriac.child.");
    let (whole, written) = (fs::read(&file).unwrap(), file.metadata().unwrap().modified().unwrap());
    run();
    assert_eq!(file.metadata().unwrap().modified().unwrap(), written);
    for (mode, is_used) in [(0o700, true), (0o777, false)] {
        fs::set_permissions(&folder, Permissions::from_mode(mode)).unwrap();
        fs::write(&file, &whole[..100]).unwrap();
        run();
        assert_eq!(fs::read(&file).unwrap().len() > 100, is_used);
    }
}

mod ci {
    use super::*;

    #[test]
    fn the_messenger_logs_in_the_time_zone_of_the_app_while_the_main_process_is_busy() {
        let changes = "os.environ['TZ'] = 'JST-9'\ntime.tzset()\n\
                       @app.task\ndef hang(): print('hangs'), time.sleep(1000)";
        let project = Project::on_redis(&format!("{APP}{changes}")).with("TZ", "UTC");
        let worker = project.worker(Program::Celeriac, &["-P", "solo", "--without-mingle"]);
        let before = project.in_app("hang.delay()\nprint(time.strftime('[%F %T'))");
        worker.wait_for_line("hangs", DEADLINE);
        project.in_app("app.control.revoke('other')");
        worker.wait_for_line("flagged as revoked", DEADLINE);
        let log = worker.log();
        assert!(
            log.lines().find(|line| line.contains("flagged as revoked")) > Some(&before),
            "{before}: {log}"
        );
    }
}
