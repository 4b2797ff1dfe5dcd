//! What `ps` shows of the Python processes.

use std::fs;

use celeriac_testkit::{Marked, Process, eventually};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = "
from celery import Celery
app = Celery('proj')
";
const OPTIONS: [&str; 5] = ["-n", "w@h", "-c", "1", "--without-mingle"];
const MAIN: &str = "[celeryd: w@h:MainProcess] -active- (-A proj worker -l info -n w@h -c 1 --without-mingle";

#[test]
fn every_process_has_a_title_without_setproctitle() {
    for (option, others) in [
        ("-B", &["[celeryd: w@h:ForkPoolWorker-2]", "[celery beat]"][..]),
        ("--pool=spawn", &["[celeryd: w@h:SpawnPoolWorker-1]"]),
        ("--pool=threads", &[]),
    ] {
        let project = Project::on_rabbitmq(APP);
        let _worker = project.worker(Program::Celeriac, &[&OPTIONS[..], &[option]].concat());
        let main = format!("{MAIN} {option})");
        for title in [main.as_str()].iter().chain(others) {
            eventually(DEADLINE, title, || {
                let processes = Marked::find("CELERY_BROKER_URL", &project.broker);
                let read =
                    |process: &Marked| fs::read_to_string(format!("/proc/{}/cmdline", process.id)).ok();
                processes.iter().filter_map(read).find(|line| line.trim_end_matches('\0').ends_with(title))
            });
        }
    }
}

mod ci {
    use super::*;

    #[test]
    fn an_installed_setproctitle_gets_the_titles_that_celery_gives_it() {
        for program in [Program::Celeriac, Program::Celery] {
            let project = Project::on_rabbitmq(APP);
            let library = "import os\ndef setproctitle(title): os.write(2, f'title {title}\\n'.encode())";
            project.dir.write("setproctitle.py", library);
            let mut command = project.command(program, &["-A", "proj", "worker", "-l", "info"]);
            let worker = Process::start(command.args(OPTIONS).env("PYTHONPATH", project.dir.path()));
            worker.wait_for_line(&format!("title {MAIN})"), DEADLINE);
            worker.wait_for_line("title [celeryd: w@h:ForkPoolWorker-1]", DEADLINE);
        }
    }
}
