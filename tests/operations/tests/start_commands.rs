//! Start commands of public projects on GitHub, with `celeriac` in place of `celery`. The app, the paths and the
//! values of variables are those of the test, and long lists of nodes and queues are shortened.

use std::os::unix::fs::symlink;

use celeriac_testkit::{Process, Signal, cargo_bin, eventually, workspace_root};

use crate::multi::Nodes;
use crate::project::DEADLINE;

/// `lucastribioli/celery_docker`, `dockerfile`
#[test]
fn a_dockerfile_with_twenty_processes() {
    runs_a_task("celeriac -A proj worker --concurrency=20 --loglevel=info", "celery");
}

/// `langgenius/dify`, `api/docker/entrypoint.sh`
#[test]
fn gevent_with_an_option_of_prefork() {
    let line = "celeriac -A proj.app worker -P gevent -c 1 --max-tasks-per-child 50 --loglevel INFO \
                -Q dataset,mail --prefetch-multiplier=1";
    runs_a_task(line, "mail");
}

/// `20113261/platform_service`, `docker_start.sh`
#[test]
fn eventlet_with_autoscaling_in_the_word_order_of_celery_4() {
    runs_a_task("celeriac worker -A proj -P eventlet --autoscale=2000,200 -l info", "celery");
}

/// `intelowlproject/IntelOwl`, `docker/entrypoints/celery_default.sh`
#[test]
fn a_user_and_an_empty_pidfile() {
    let line = "celeriac -A proj worker -n worker_default --uid $(id -un) --gid $(id -gn) --time-limit=10000 \
                --pidfile= -c 1 -Ofair -Q default,broadcast,config -E --without-gossip";
    runs_a_task(line, "config");
}

/// `COSCUP/subscribe`, `start_celery.sh`
#[test]
fn beat_and_a_log_file() {
    runs_a_task("celeriac -A proj worker -B -l info -O fair -c 4 --logfile ./log.log", "celery");
}

/// `kazisean/no-backdrop`, `backend/start_worker.sh`
#[test]
fn solo_with_a_memory_limit() {
    let line = "celeriac -A proj worker --loglevel=info --pool=solo --max-memory-per-child=524288 \
                --without-gossip --without-mingle --without-heartbeat";
    runs_a_task(line, "celery");
}

/// `saleor/saleor-platform`, `docker-compose.yml`
#[test]
fn the_last_of_two_apps_counts() {
    runs_a_task("celeriac -A other --app=proj:app worker --loglevel=info", "celery");
}

/// `yasmanycastillo/odoo-operator`,
/// `vendor/github.com/Ridecell/ridecell-operator/pkg/controller/summon/templates/celeryd/deployment.yml.tpl`
#[test]
fn python_runs_the_module() {
    let line = "env PYTHONPATH=\"$PACKAGE\" python -B -m celeriac -A proj worker -l info";
    runs_a_task(line, "celery");
}

/// `WeblateOrg/weblate`, `weblate/examples/celery-weblate.service` and `celery-weblate.conf`
#[test]
fn a_systemd_unit_with_options_for_each_node() {
    let nodes = installed();
    let start = "celeriac multi start celery backup -A proj --pidfile=weblate-%n.pid --logfile=weblate-%n%I.log \
                 --loglevel=INFO --beat:celery --queues:celery=celery --prefetch-multiplier:celery=4 \
                 --concurrency:backup=1 --queues:backup=backup --prefetch-multiplier:backup=2";
    succeeds(&shell(&nodes, start));
    assert_eq!(nodes.consumers(&["celery", "backup"]), "celery backup");
    succeeds(&shell(&nodes, "celeriac multi stopwait celery backup --pidfile=weblate-%n.pid"));
}

/// `inveniosoftware/helm-invenio`, `charts/invenio/templates/worker-deployment.yaml`. The first check is its
/// liveness probe.
#[test]
fn a_helm_chart_whose_health_checks_write_nothing_to_stderr() {
    let nodes = installed();
    let _worker = shell(&nodes, "celeriac -A proj worker -c 2 -l INFO");
    assert_eq!(nodes.consumers(&["celery"]), "celery");
    // Without the variable only the app knows the broker.
    let app = format!("import celery\napp = celery.Celery(broker={:?})", nodes.0.broker);
    nodes.0.dir.write("configured.py", app);
    for check in [
        "celeriac -A proj inspect ping",
        "celeriac status",
        "env -u CELERY_BROKER_URL celeriac -A configured inspect ping",
        "env -u CELERY_BROKER_URL CELERY_APP=configured celeriac status",
    ] {
        let check = shell(&nodes, &format!("{check} -d celery@$(uname -n) -t 100"));
        succeeds(&check);
        assert!(check.stdout().contains("OK") && check.stderr().is_empty(), "{}", check.log());
    }
}

fn runs_a_task(line: &str, queue: &str) {
    let nodes = installed();
    let worker = shell(&nodes, line);
    let script = format!("import proj; proj.node.apply_async(queue={queue:?}).get()");
    let client = Process::start(nodes.0.any_command("python").args(["-c", &script]));
    eventually(DEADLINE, "the result", || {
        assert!(worker.exit_status().is_none(), "{}", worker.log());
        client.exit_status()
    });
    succeeds(&client);
    worker.signal(Signal::TERM);
    succeeds(&worker);
}

/// A project with the command in its folder.
fn installed() -> Nodes {
    let nodes = Nodes::new();
    symlink(cargo_bin("celeriac"), nodes.0.dir.path().join("celeriac")).unwrap();
    nodes
}

fn shell(nodes: &Nodes, line: &str) -> Process {
    let mut shell = nodes.0.any_command("sh");
    shell.env("PACKAGE", workspace_root().join("python"));
    nodes.start(shell.args(["-c", &format!("PATH=\"$PWD:$PATH\"; exec {line}")]))
}

fn succeeds(process: &Process) {
    assert!(process.wait(DEADLINE).success(), "{}", process.log());
}

mod ci {
    use super::*;

    /// `DefectDojo/django-DefectDojo`, `docker/entrypoint-celery-worker.sh`
    #[test]
    fn autoscaling_together_with_a_concurrency() {
        let line = "celeriac --app=proj worker --loglevel=INFO --pool=prefork --concurrency=1 --autoscale=8,2 \
                    --prefetch-multiplier=128";
        runs_a_task(line, "celery");
    }
}
