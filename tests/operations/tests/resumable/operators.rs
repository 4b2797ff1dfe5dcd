//! What the monitor and the command `failed` do for resumable tasks.

use super::*;

const KEEP: &str = r#""celeriac_keep_failed": true"#;

struct Monitor<'a> {
    project: &'a Project,
    url: String,
    _process: Process,
}

impl<'a> Monitor<'a> {
    fn start(Exports(project): &'a Exports) -> Self {
        let process =
            start(&project.line(Program::Celeriac, "monitor --port 0 --unauthenticated-api"), "Connected to");
        let line = process.wait_for_line("http://127.0.0.1", DEADLINE);
        let url = line.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
        Monitor { project, url: url.trim_end_matches('/').to_owned(), _process: process }
    }

    fn curl(&self, words: &[&str]) -> String {
        output(self.project.any_command("curl").arg("-s").args(words))
    }

    fn wait_for(&self, path: &str, parts: &[&str]) -> String {
        eventually(DEADLINE, &format!("{parts:?} at {path}"), || {
            Some(self.curl(&[&format!("{}{path}", self.url)]))
                .filter(|page| parts.iter().all(|part| page.contains(part)))
        })
    }

    /// Retries a task, and waits for this notice.
    fn retry(&self, id: &str, notice: &str) {
        self.wait_for(&format!("/task/{id}"), &["A retry sends"]);
        let post =
            |url: &str, form: &str| self.curl(&["-o", "/dev/null", "-w", "%{redirect_url}", "-d", form, url]);
        let question = post(&format!("{}/act", self.url), &format!("do=retry&id={id}"));
        self.wait_for(&post(&question, "")[self.url.len()..], &[notice]);
    }
}

impl Exports {
    fn fail(&self) -> String {
        let id = self.begin("export.delay('a')");
        self.0.release("fail");
        assert!(self.outcome(&id).starts_with("FAILURE"));
        id
    }

    fn command(&self, line: &str) -> String {
        output(&self.0.line(Program::Celeriac, line))
    }

    /// Returns the tasks that `failed retry` has sent all the same.
    fn assert_refuses(&self, globals: &[&str], id: &str, reason: &str) -> String {
        let ended = self.0.run(Program::Celeriac, &[globals, &["failed", "retry", "--all"]].concat());
        let has_said = [id, reason, "--start-over"].iter().all(|part| ended.stderr.contains(part));
        assert!(ended.code == Some(1) && has_said && !ended.stdout.contains(id), "{ended:?}");
        ended.stdout
    }
}

#[test]
fn the_monitor_shows_step_cursor_and_handovers() {
    let site = Exports::new(Project::on_rabbitmq, "", "");
    let (monitor, worker) = (Monitor::start(&site), site.worker());
    let id = site.begin("export.delay('a')");
    stop(&worker);
    let cursor = site.0.notes("a").pop().unwrap();
    let parts =
        [">handed over<", r#""step">items<"#, &format!(r#""cursor"><code>{cursor}<"#), r#""handovers">1<"#];
    monitor.wait_for(&format!("/task/{id}"), &parts);
    let shown = site.command(&format!("show task {id}"));
    assert!(shown.contains(&format!("step      items\ncursor    {cursor}\nhandovers 1")), "{shown}");
}

#[test]
fn nested_loops_keep_their_total_through_deploys() {
    let site = Exports::new(Project::on_redis, "", "");
    let (monitor, first) = (Monitor::start(&site), site.worker());
    let id = site.begin("export_shops.delay()");
    let second = site.deploy(&first, || {
        assert!(redis_cli(&site.0.backend, &["get", &site.checkpoints()]).contains(r#""version": 2"#));
        monitor.wait_for(&format!("/task/{id}"), &["orders</dd>", r#"id="cursor""#, r#""handovers">1<"#]);
        site.0.worker(Program::Celery, &["-c", "1", "-E", "--without-mingle"])
    });
    let _last = site.deploy(&second, || site.worker());
    let outcome = site.finish(&id);
    let orders = site.0.notes("a");
    assert_eq!(orders, (0..orders.len()).map(|order| order.to_string()).collect::<Vec<_>>());
    assert_eq!(outcome, format!("SUCCESS {}", 3_000_000 + 2 * 2 + orders.len()));
    assert_eq!([site.0.notes("before"), site.0.notes("later")], [["0", "1"]; 2]);
    let page = monitor.wait_for(&format!("/task/{id}"), &[">succeeded<"]);
    assert!(!page.contains("Warning:"), "{page}");
}

#[test]
fn a_warning_outlasts_the_success_of_its_task() {
    for program in [Program::Celeriac, Program::Celery] {
        let site = Exports::new(Project::on_redis, "", "");
        let (monitor, first) = (Monitor::start(&site), site.worker());
        let states =
            start(site.0.any_command("python").args(["-uc", "import proj; proj.print_states()"]), "worker-");
        let id = site.begin("export.delay('a')");
        stop(&first);
        site.0.release("new-step");
        let _second = site.0.worker(program, &["-c", "1", "-E", "--without-mingle"]);
        assert_eq!(site.finish(&id), SUCCESS);
        site.assert_each_ran_once();
        let warning = "where its last run stopped";
        let page = monitor.wait_for(&format!("/task/{id}"), &[">succeeded<", warning]);
        let overview = monitor.wait_for("/", &[warning, &id]);
        assert!(!page.contains("<new>") && !overview.contains("<new>"));
        monitor.wait_for("/tasks?q=warned:yes", &[&id]);
        let shown = site.command(&format!("show task {id}"));
        assert!(shown.contains("warning   runs '<new>' before 'items'"), "{shown}");
        states.wait_for_line("task-succeeded SUCCESS", DEADLINE);
        states.wait_for_line("celeriac-warning STARTED", DEADLINE);
    }
}

#[test]
fn a_failed_task_starts_over_only_with_a_flag() {
    let site = Exports::new(Project::on_redis, KEEP, "");
    let (monitor, worker) = (Monitor::start(&site), site.worker());
    let plain = site.0.in_app("print(app.send_task('proj.echo'))");
    assert!(site.outcome(&plain).starts_with("FAILURE"));
    let (id, Project { broker, backend, .. }) = (site.fail(), &site.0);
    stop(&worker);
    let without_store = ["-b", broker, "--result-backend", "rpc://", "failed", "retry", "--all", "--dry-run"];
    let blind = site.0.run(Program::Celeriac, &without_store);
    assert!(blind.stdout.contains("Would retry 2") && blind.stderr.contains("starts over if"), "{blind:?}");
    assert!(site.command("failed retry --all --dry-run").contains("Would retry 2 tasks."));

    redis_cli(backend, &["del", &site.checkpoints()]);
    let sent = site.assert_refuses(&["-b", broker, "--result-backend", backend], &id, "checkpoints are gone");
    assert!(sent.contains(&plain), "{sent}");
    monitor.retry(&id, "checkpoints are gone");
    assert!(site.command("failed retry --all --dry-run").contains("Would retry 0 tasks."));

    // As 0.4.0 has kept it.
    drop(monitor);
    let kept = eventually(DEADLINE, "the kept task", || {
        site.command("failed list");
        Some(redis_cli(broker, &["lindex", "celeriac.failed", "0"]))
            .filter(|kept| kept.contains("checkpoints"))
    });
    redis_cli(broker, &["lset", "celeriac.failed", "0", &kept.replace("checkpoints", "unknown")]);
    site.assert_refuses(&["-A", "proj"], &id, "checkpoints are gone");

    site.command("failed retry --all --start-over");
    site.0.release("a");
    site.worker().wait_for_line("succeeded", DEADLINE);
    assert_eq!((site.count("open"), site.count("close")), (2, 1));
}

#[test]
fn the_monitors_retry_continues_from_a_kept_message_and_from_a_result() {
    for settings in [KEEP, r#""result_extended": true"#] {
        let site = Exports::new(Project::on_redis, settings, "");
        let (monitor, worker) = (Monitor::start(&site), site.worker());
        let id = site.fail();
        stop(&worker);
        monitor.retry(&id, "Sent 1 task again");
        site.0.release("a");
        site.worker().wait_for_line("succeeded", DEADLINE);
        site.assert_each_ran_once();
    }
}
