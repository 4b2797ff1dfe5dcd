//! `celeriac.aio` with each kind of result store, and the app of `docs/guides/async.md`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use celeriac_testkit::{PYAPP, Redis, Signal, eventually, free_port, postgres, workspace_root};

use crate::project::Program::{self, Celeriac, Celery};
use crate::project::{DEADLINE, Project, behind_proxy, end, output, start, stop};

const APP: &str = include_str!("apps/caller/proj.py");

fn with_package(project: Project) -> Project {
    project.with("PYTHONPATH", format!("{}:{PYAPP}", workspace_root().join("python").display()))
}

fn checks(project: &Project, class: &str) -> Command {
    project.dir.write("checks.py", include_str!("apps/caller/checks.py"));
    let mut command = project.any_command("python");
    command.args(["-m", "unittest", "--failfast", &format!("checks.{class}")]);
    command
}

fn calls(mut project: Project, backend: Option<String>, program: Program) {
    if let Some(backend) = backend {
        project.backend = backend;
    }
    let project = with_package(project).with("WORKER", format!("{program:?}"));
    let _worker = project.worker(program, &["-c", "2", "--without-mingle"]);
    output(&checks(&project, "WithWorker"));

    // The result is stored while the caller is cut off.
    let is_rpc = project.backend == "rpc://";
    let (name, url) =
        if is_rpc { ("CELERY_BROKER_URL", &project.broker) } else { ("BACKEND", &project.backend) };
    let (url, proxy) = behind_proxy(url, Duration::ZERO);
    let caller = start(checks(&project, "Outage").env(name, url), "waiting");
    if is_rpc {
        eventually(DEADLINE, "the task", || project.vhost().queue("later").filter(|queue| queue.depth == 1));
    }
    let server = proxy.target();
    proxy.redirect(free_port());
    if project.backend.starts_with("redis") && program == Celeriac {
        proxy.connections().iter().for_each(|connection| connection.go_dead());
    } else {
        proxy.cut();
    }
    caller.wait_for_line("Cannot read results", DEADLINE);
    let later = project.worker(program, &["-P", "solo", "-Q", "later", "-n", "later", "--without-mingle"]);
    later.wait_for_line("succeeded", DEADLINE);
    proxy.redirect(server);
    assert!(caller.wait(DEADLINE).success(), "{}", caller.log());
}

#[test]
fn results_come_from_redis() {
    calls(Project::on_redis(APP), None, Celery);
    calls(Project::on_rabbitmq(APP), None, Celeriac);
}

#[test]
fn results_come_as_replies() {
    for program in [Celery, Celeriac] {
        calls(Project::on_rabbitmq(APP), Some("rpc://".into()), program);
    }
}

#[test]
fn results_come_from_sqlalchemy() {
    let url = postgres().url(&postgres().fresh_database());
    calls(Project::on_redis(APP), Some(format!("db+{url}")), Celery);
}

#[test]
fn results_come_from_django() {
    let url = postgres().url(&postgres().fresh_django_database());
    calls(Project::on_redis(APP), Some(format!("django-db+{url}")), Celeriac);
}

#[test]
fn a_stalled_redis_blocks_neither_the_loop_nor_the_exit() {
    let server = Redis::start();
    let project = with_package(Project::at(APP, server.url(0), server.url(0)));
    output(checks(&project, "OwnRedis").env("REDIS_PID", server.id().to_string()));

    server.signal(Signal::STOP);
    let script = "async def main():
        calls = aio.send(plus.s(1, 1), timeout=1), aio.wait('a', app=app, timeout=1)
        print(*(isinstance(each, TimeoutError) for each in await asyncio.gather(*calls, return_exceptions=True)))";
    assert_eq!(project.in_app(&format!("{script}\nasyncio.run(main())")), "True True");
    server.signal(Signal::CONT);
}

#[test]
fn results_come_from_a_cluster_behind_one_address() {
    let server = Redis::start_with(&["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]);
    server.cli(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    eventually(DEADLINE, "the cluster", || {
        server.cli(&["CLUSTER", "INFO"]).contains("state:ok").then_some(())
    });
    let project = with_package(Project::at(APP, "memory://".into(), server.url(0)));
    let script = "async def main():
        print(*await asyncio.gather(*(aio.wait(name, app=app, timeout=30) for name in 'abcdefgh')))
for name in 'abcdefgh': app.backend.mark_as_done(name, name)
asyncio.run(main())";
    assert_eq!(project.in_app(script), "a b c d e f g h");
}

#[test]
fn the_shop_of_the_guide_outlasts_a_deploy_and_a_kill() {
    let page = fs::read_to_string(workspace_root().join("docs/guides/async.md")).unwrap();
    let (database, web_port, payments_port) = (postgres().fresh_database(), free_port(), free_port());
    let project = with_package(Project::on_redis(include_str!("apps/caller/payments.py")))
        .with("DATABASE_URL", postgres().url(&database).replace("postgresql:", "postgresql+asyncpg:"))
        .with("PAYMENTS_URL", format!("http://127.0.0.1:{payments_port}"));
    for block in page.split("```python\n# ").skip(1) {
        let (name, code) = block.split("```").next().unwrap().split_once('\n').unwrap();
        project.dir.write(name, code);
    }
    let arguments = |program: &str| -> Vec<&str> {
        page.lines().find_map(|line| line.strip_prefix(program)).unwrap().split(' ').collect()
    };
    let serve = |app: &[&str], port: u16| {
        start(project.any_command("uvicorn").args(app).arg(format!("--port={port}")), "Uvicorn running")
    };
    let ask = |method: &str, path: &str| {
        let request = format!("httpx.{method}('http://127.0.0.1:{web_port}{path}', timeout=None)");
        project.python(&format!("import httpx; answer = {request}; print(answer.status_code, answer.text)"))
    };
    let paid = |id: u32| format!(r#"200 {{"id":{id},"receipt":"paid-order-{id}"}}"#);
    let order = || ask("post", "/orders?cents=1200");
    let worker = || start(&project.command(Celeriac, &arguments("celeriac ")), " ready.");

    output(project.any_command("python").args(arguments("python ")));
    let (_payments, web) = (serve(&["proj:api"], payments_port), serve(&arguments("uvicorn "), web_port));
    let old = worker();
    assert_eq!(order(), r#"202 {"id":1,"receipt":null}"#);
    project.wait_for_notes("charges", 1);

    old.signal(Signal::TERM);
    old.wait_for_line("Warm shutdown", DEADLINE);
    end(&web, &[Signal::TERM]);
    let (new, new_web) = (worker(), serve(&arguments("uvicorn "), web_port));
    project.release("order-1");
    assert!(old.wait(DEADLINE).success(), "{}", old.log());
    assert_eq!(ask("get", "/orders/1"), paid(1));

    order();
    project.wait_for_notes("charges", 2);
    new.kill();
    project.release("order-2");
    let default_pool =
        start(&project.command(Celeriac, &["-A", "tasks", "worker", "-l", "info"]), "succeeded");
    assert_eq!(ask("get", "/orders/2"), paid(2));
    assert_eq!(project.notes("charges"), ["order-1", "order-2", "order-2"]);

    // On a busy machine, an order may take longer than its request waits.
    let mut id = 2;
    eventually(DEADLINE, "a receipt in the answer", || {
        id += 1;
        project.release(&format!("order-{id}"));
        (order() == paid(id)).then_some(())
    });
    stop(&default_pool);
    for process in [old, web, new_web, default_pool] {
        assert!(!process.log().contains("Traceback"), "{}", process.log());
    }
}
