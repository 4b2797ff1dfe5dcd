//! The module path, and what tools see of celeriac's own modules.

use super::{celeriac, expect};
use crate::project::{Project, start};

/// coverage.py measures all code whose name does not start with `<`, and needs its source afterwards.
#[test]
fn no_code_has_the_name_of_a_file_that_ends_with_the_process() {
    let project = Project::on_redis("import traceback; traceback.print_stack(); raise SystemExit");
    let audit = "import os, sys
def note(event, args):
    if event == 'exec' and (name := args[0].co_filename)[0] != '<' and not os.path.isfile(name):
        print(name)
sys.addaudithook(note)";
    project.dir.write("sitecustomize.py", audit);
    for (line, source) in [
        ("-A proj worker", "return find_app(name)"),
        ("-A proj beat", "return find_app(name)"),
        ("run celery -A proj worker", ""),
    ] {
        assert_eq!(expect(celeriac(&project, line).env("PYTHONPATH", "."), 0, source).stdout(), "");
    }
}

mod ci {
    use super::*;

    /// `wave`, `sched` and `colorsys` are modules of Python, too. The options have numbers in Python's spellings.
    #[test]
    fn the_current_folder_has_the_app_s_modules_and_hides_no_library() {
        let project =
            Project::on_redis("import celery\napp = celery.Celery()\napp.autodiscover_tasks(['wave'], None)");
        let tasks = "import celery, redis, sched
@celery.shared_task(name='own')
def own():
    import colorsys
    return sched.OWN + colorsys.OWN";
        project.dir.write("wave.py", tasks);
        for name in ["redis.py", "sched.py", "colorsys.py"] {
            project.dir.write(name, "OWN = 21");
        }
        let worker = start(
            &celeriac(
                &project,
                "-A proj worker -l info -c 0_1 --time-limit=1_800 --soft-time-limit=inf --without-mingle",
            ),
            " ready.",
        );
        let id = expect(&celeriac(&project, "-A proj call own"), 0, "-").stdout();
        let result = expect(&celeriac(&project, &format!("result {id}")), 0, "");
        assert_eq!(result.stdout(), "42\n", "{}", worker.log());
    }
}
