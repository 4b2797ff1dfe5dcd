//! The command line inside a program's own tokio runtime.

use std::env;
use std::process::{Command, ExitCode};
use std::time::Duration;

use celeriac::extract::State;
use celeriac::{App, cli};
use celeriac_testkit::{Process, Signal};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};

const DEADLINE: Duration = Duration::from_secs(60);
/// Lets a copy of this test's process be a program. The command line traps signals, and prints.
const ROLE: &str = "ROLE_IN_CLI_TEST";

/// Like a pool of connections, it needs the runtime on which it was created.
type Pool = mpsc::UnboundedSender<oneshot::Sender<()>>;

#[celeriac::task(name = "query")]
async fn query(State(pool): State<Pool>) {
    let (ask, answer) = oneshot::channel();
    pool.send(ask).unwrap();
    answer.await.unwrap();
}

fn program(role: &str) {
    let mut runtime =
        if role == "threads" { Builder::new_multi_thread() } else { Builder::new_current_thread() };
    runtime.enable_all().build().unwrap().block_on(async {
        let (pool, mut asked): (Pool, _) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(ask) = asked.recv().await {
                tokio::time::sleep(Duration::from_millis(1)).await;
                let _ = ask.send(());
            }
        });
        let builder = App::builder("test").broker("memory://cli").result_backend("memory://cli");
        let app = builder.without_environment().state(pool).task(query).build().unwrap();
        let run = move |line: &str| cli::run(app.clone(), ["test"].into_iter().chain(line.split(' ')));
        for (line, code) in [
            ("status -t 0.01", 69),
            ("inspect ping -t 0.01", 69),
            ("control enable_events -t 0.01", 69),
            ("probe live --liveness-file missing", 1),
            ("purge -f", 0),
            ("list bindings", 0),
            ("schedule list", 0),
            ("graph bootsteps", 0),
            ("call query", 0),
        ] {
            assert_eq!(run(line), ExitCode::from(code), "{line}");
        }
        let work = move || run("worker -l info --without-mingle");
        let code = if role == "apart" { tokio::task::spawn_blocking(work).await.unwrap() } else { work() };
        assert_eq!(code, ExitCode::SUCCESS);
    });
}

#[test]
fn commands_run_inside_a_runtime_and_its_state_works_or_the_log_says_why_not() {
    if let Ok(role) = env::var(ROLE) {
        return program(&role);
    }
    let start = |role| {
        let mut command = Command::new(env::current_exe().unwrap());
        Process::start(command.args(["cli::commands_run_inside_a_runtime", "--nocapture"]).env(ROLE, role))
    };
    let [threads, apart, blocked] = ["threads", "apart", "blocked"].map(start);
    blocked.wait_for_line("Call it as tokio::task::spawn_blocking", DEADLINE);
    for program in [threads, apart] {
        program.wait_for_line("] succeeded in ", DEADLINE);
        program.signal(Signal::TERM);
        assert!(program.wait(DEADLINE).success(), "{}", program.log());
    }
}
