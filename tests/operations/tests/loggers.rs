//! `disable_existing_loggers` silences the same lines as with Celery, whenever the app configures its logging.

use celeriac_testkit::Process;

use crate::project::{DEADLINE, Program, Project};

mod ci {
    use super::*;

    #[test]
    fn each_logger_is_created_at_the_same_stage_as_in_celery() {
        for (line, count) in [("-A proj worker -c 1 --without-mingle", 12), ("-A proj beat", 1)] {
            let [celerys, ours] = [Program::Celery, Program::Celeriac].map(|program| {
                let project = Project::on_redis(include_str!("apps/loggers.py"));
                let process = Process::start(&project.command(program, &line.split(' ').collect::<Vec<_>>()));
                process.wait_for_line("all stages passed", DEADLINE);
                process
                    .stdout()
                    .lines()
                    .filter(|line| line.starts_with("logger "))
                    .map(str::to_owned)
                    .collect::<Vec<_>>()
            });
            assert_eq!(celerys.len(), count, "{celerys:?}");
            assert_eq!(ours, celerys);
        }
    }
}
