//! A task raises `MemoryError`. Celery's worker exits, and its restart frees what has leaked.

use crate::project::{DEADLINE, Program, Project};

const APP: &str = "
import celery
app, leak = celery.Celery('proj'), []
@app.task
def work():
    if leak: raise MemoryError
    leak.append(1)
def states(count):
    results = [work.delay() for _ in range(count)]
    for result in results: result.get(100, propagate=False)
    return [result.state[0] for result in results]
";

#[test]
fn the_pool_solo_exits() {
    for program in [Program::Celery, Program::Celeriac] {
        let project = Project::on_redis(APP);
        let worker = project.worker(program, &["-P", "solo", "--without-mingle"]);
        assert_eq!(project.in_app("print(*states(2))"), "S F");
        assert_eq!(worker.wait(DEADLINE).code(), Some(1), "{}", worker.log());
    }
}

mod ci {
    use super::*;

    #[test]
    fn a_child_is_replaced() {
        let project = Project::on_redis(APP);
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        assert_eq!(project.in_app("print(*states(5))"), "S F S F S", "{}", worker.log());
    }
}
