//! The fast paths change nothing that an app can see, and give way to the app's own code.

use std::fs;

use celeriac_testkit::{Process, Redis};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/fast_paths.py");
const ALL_ON: &str =
    "{'repr': 'on', 'lookups': 'on', 'log_line': 'on', 'redis_results': 'on', 'publishing': 'on'}";

/// A project whose results are on a server of its own.
fn project() -> (Project, Redis) {
    let (mut project, store) = (Project::on_rabbitmq(APP), Redis::start());
    project.backend = store.url(0);
    (project, store)
}

fn worker(project: &Project, program: Program, pool: &str, variables: &[(&str, &str)]) -> Process {
    let options = ["-l", "info", "-c", "1", "-P", pool, "-Q", "celery", "-n", "w@h", "--without-mingle"];
    let mut command = project.command(program, &["-A", "proj", "worker"]);
    let worker = Process::start(command.args(options).envs(variables.iter().copied()));
    worker.wait_for_line(" ready.", DEADLINE);
    worker
}

fn run(project: &Project, code: &str) -> String {
    project.python(&format!("from proj import *\n{code}"))
}

/// How often Redis has run a command.
fn calls(store: &Redis, command: &str) -> u32 {
    let (all, start) = (store.cli(&["INFO", "commandstats"]), format!("cmdstat_{command}:calls="));
    all.split_once(&start).map_or(0, |(_, rest)| rest.split(',').next().unwrap().parse().unwrap())
}

/// What the worker has logged of its successes, without the times.
fn successes(worker: &Process) -> Vec<String> {
    let log = worker.log();
    let lines = log.lines().filter_map(|line| line.split_once("] Task ")?.1.split_once(" succeeded in "));
    lines.map(|(task, rest)| format!("{task} {}", rest.split_once(": ").unwrap().1)).collect()
}

#[test]
fn an_app_with_code_of_its_own_gets_celerys_path() {
    let store = Redis::start();
    let own = format!("proj:OwnBackend+{}", store.url(0));
    let cases = [
        (("SETTINGS", r#"{"celeriac_fast_paths": false}"#), "off: celeriac_fast_paths is false"),
        (("INSTRUMENT", "1"), "off: RedisBackend.store_result is patched"),
        (("CELERY_RESULT_BACKEND", &own), "off: the result backend is OwnBackend"),
    ];
    for (variable, state) in cases {
        let mut project = Project::on_rabbitmq(APP);
        project.backend = store.url(0);
        let worker = worker(&project, Program::Celeriac, "prefork", &[variable]);
        let script = "run(sending); run(echo, 1); print(paths()['redis_results'], paths()['publishing'])";
        let publishing = match variable.0 {
            "SETTINGS" => state,
            "INSTRUMENT" => "off: Producer.publish is patched",
            _ => "on",
        };
        assert_eq!(run(&project, script), format!("{state} {publishing}"), "{}", worker.log());
    }
    assert_eq!(calls(&store, "eval"), 0);
}

#[test]
fn an_own_serializer_is_no_patch_and_large_results_stay_out_of_lua() {
    let (project, store) = project();
    let settings = r#"{"result_serializer": "own", "accept_content": ["json", "own"]}"#;
    let _worker = worker(&project, Program::Celeriac, "prefork", &[("SETTINGS", settings)]);
    store.cli(&["EVAL", "collectgarbage('stop')", "0"]);
    let script = format!(
        "app.conf.update({settings})
large = 'x' * 2**21
run(echo, 0)
for value in large, 'small', large.upper():
    started.apply_async([value], task_id='same')
print(chord([echo.s(large), echo.s(1)], echo.s()).delay().get(PATIENCE) == [large, 1])
print(app.AsyncResult('same').result == large, app.backend.client.info()['used_memory_lua'] // 2**20, paths())"
    );
    // Celery 5.7 counts the large part of the chord by a script of its own.
    let megabytes = if project.has_celery_5_7() { 2 } else { 0 };
    assert_eq!(run(&project, &script), format!("True\nTrue {megabytes} {ALL_ON}"));
}

#[test]
fn a_result_is_encoded_once_in_a_new_child_and_if_it_is_too_large_to_defer() {
    let (project, store) = project();
    run(&project, "for count in 3, 4, 6000: generating.apply_async([count], task_id=f'of-{count}')");
    let worker = worker(&project, Program::Celeriac, "prefork", &[]);
    worker.wait_for_line("[of-6000] succeeded", DEADLINE);
    for (key, end) in [("celery-task-meta-of-3", "1, 2]"), ("celery-task-meta-of-6000", "5999]")] {
        assert!(store.cli(&["GET", key]).contains(end), "{key}");
    }
}

#[test]
fn pools_that_share_connections_store_by_the_script() {
    for pool in ["gevent", "asyncio"] {
        let (project, store) = project();
        let _worker = worker(&project, Program::Celeriac, pool, &[]);
        assert_eq!(
            run(&project, "run(echo, 1); run(echo, 2); print(paths()['redis_results'])"),
            "on",
            "{pool}"
        );
        assert_eq!(calls(&store, "eval"), 2, "{pool}");
    }
}

#[test]
fn sentry_ends_only_what_it_would_notice() {
    let recorded = ALL_ON.replace("'log_line': 'on'", "'log_line': 'off: Sentry records log lines'");
    for (sentry, states, is_scripted) in [("silent", ALL_ON, true), ("sending", &recorded, false)] {
        let (project, store) = project();
        let _worker = worker(&project, Program::Celeriac, "prefork", &[("SENTRY", sentry)]);
        assert_eq!(run(&project, "run(echo, 1); run(echo, 2); print(paths())"), states);
        assert_eq!(calls(&store, "eval") > 0, is_scripted, "a hook follows these results");
    }
}

#[test]
fn a_later_patch_is_called() {
    let (project, _store) = project();
    let _worker = worker(&project, Program::Celeriac, "prefork", &[]);
    let script =
        "run(echo, 1); print(paths()); run(patching); until(lambda: paths()['redis_results'] != 'on')
print(paths()['redis_results'])";
    assert_eq!(run(&project, script), format!("{ALL_ON}\noff: Redis.get is patched"));
    assert_eq!(fs::read_to_string(project.dir.path().join("calls")).unwrap(), "get\n");
}

#[test]
fn results_are_stored_where_redis_refuses_scripts() {
    let (project, store) = project();
    store.cli(&["ACL", "SETUSER", "default", "-eval"]);
    let _worker = worker(&project, Program::Celeriac, "prefork", &[]);
    let script = "parts = [echo.s(number) for number in range(3)]
print(chord(parts, echo.s()).delay().get(PATIENCE), paths()['redis_results'])";
    let seen = run(&project, script);
    assert!(seen.starts_with("[0, 1, 2] off: Redis refuses the script: "), "{seen}");
}

#[test]
fn the_path_outlives_a_closed_connection_a_full_server_and_a_time_limit() {
    let (project, store) = project();
    let worker = worker(&project, Program::Celeriac, "prefork", &[]);
    let works = |after: &str| {
        let before = calls(&store, "eval");
        let seen = run(&project, "print([run(started, number) for number in range(3)], paths())");
        assert_eq!(seen, format!("[0, 1, 2] {ALL_ON}"), "after {after}: {}", worker.log());
        // Each task stores two states. The first write may meet a closed connection.
        assert!(calls(&store, "eval") >= before + 5, "after {after}");
    };
    works("the start");
    store.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    works("a closed connection");

    store.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    run(&project, "echo.apply_async([1], task_id='full')");
    worker.wait_for_line("Cannot write the result of proj.echo[full]", DEADLINE);
    store.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    works("a full server");

    // The limit ends the wait for the script's reply.
    run(&project, "pausing.delay()");
    worker.wait_for_line("Soft time limit", DEADLINE);
    store.cli(&["CLIENT", "UNPAUSE"]);
    works("a time limit");
}

#[test]
fn a_script_counts_each_part_of_a_chord_once_even_if_its_reply_is_lost() {
    let (project, store) = project();
    let _worker = worker(&project, Program::Celeriac, "prefork", &[]);
    let script = "run(echo, 0)
print(chord([echo.s(1), losing_the_reply.s(), echo.s(3), echo.s(4)], echo.s()).delay().get(PATIENCE))";
    assert_eq!(run(&project, script), "[1, 'lost', 3, 4]");
    if !project.has_celery_5_7() {
        // After the lost reply, the worker asks whether the part is counted. Celery adds the last one again, unchanged.
        assert_eq!([calls(&store, "zadd"), calls(&store, "zscore")], [5, 1]);
    }
}

mod ci {
    use super::*;

    #[test]
    fn results_messages_and_log_lines_are_celerys() {
        for settings in
            ["{}", r#"{"result_extended": true, "result_expires": null, "timezone": "Asia/Kolkata"}"#]
        {
            let play = |program, pool| {
                let (project, store) = project();
                let worker = worker(&project, program, pool, &[("SETTINGS", settings)]);
                let seen = project.python(&format!(
                    "import os; os.environ['SETTINGS'] = '{settings}'\nimport proj; proj.play()"
                ));
                worker.wait_for_line("[open-0] succeeded", DEADLINE);
                if program == Program::Celeriac {
                    assert_eq!(run(&project, "print(paths())"), ALL_ON);
                    assert!(calls(&store, "eval") > 10);
                }
                (seen, successes(&worker))
            };
            let celerys = play(Program::Celery, "prefork");
            assert!(
                celerys.0.starts_with("[0, 1, 2, 3, 4]") && celerys.0.contains("'id': 'sent-2'"),
                "{celerys:?}"
            );
            assert!(celerys.0.contains("b'seen-plain' b'SUCCESS'"), "{celerys:?}");
            for pool in ["prefork", "threads"] {
                assert_eq!(play(Program::Celeriac, pool), celerys, "{pool}, {settings}");
            }
        }
    }
}
