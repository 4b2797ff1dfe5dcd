//! A server of its own, workers that each reach it through a proxy, and their faults.

use std::env;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use celeriac_testkit::{
    PgBouncer, Postgres, Process, Proxy, Signal, cargo_bin, eventually, example_bin, workspace_root,
};

use crate::project::{DEADLINE, NO_BACKOFF, Program, Project, RESTART_LATE};

pub const WORKERS: usize = 3;
const DATABASE: &str = "postgres";
/// The broker takes no shorter silence for a death.
const LOST_AFTER: Duration = Duration::from_millis(7500);
/// For so long a fault waits for the end of a task. A worker may have none left.
const AMBUSH: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Direct,
    PgBouncer,
}

struct Worker {
    name: String,
    process: Process,
    is_killed: AtomicBool,
}

/// The order of the fields is that of their end.
pub struct Site {
    /// Those that have run in each place. The last one still does.
    workers: [Mutex<Vec<Arc<Worker>>>; WORKERS],
    is_frozen: [AtomicBool; WORKERS],
    /// Each worker that was frozen, and how often it had connected by then.
    thawed: Mutex<Vec<(Arc<Worker>, usize)>>,
    proxies: [Proxy; WORKERS],
    /// With the network between it and the server.
    pooler: Option<(PgBouncer, Proxy)>,
    /// Its lock keeps questions from meeting a crash.
    server: Mutex<Postgres>,
    pub project: Project,
    program: Program,
    journal: Mutex<Vec<String>>,
}

impl Site {
    pub fn new(program: Program, route: Route) -> Self {
        let server = Postgres::start();
        let pooler = (route == Route::PgBouncer).then(|| Proxy::start(server.port()));
        let pooler = pooler.map(|proxy| (PgBouncer::start_before(proxy.port()), proxy));
        let port = pooler.as_ref().map_or(server.port(), |(pooler, _)| pooler.port());
        let project = Project::at("", server.url(DATABASE), server.url(DATABASE));
        let apps = workspace_root().join("tests/operations/tests/apps/faults");
        for name in ["proj.py", "workflows.py", "client.py"] {
            project.dir.write(name, std::fs::read(apps.join(name)).unwrap());
        }
        Site {
            workers: Default::default(),
            is_frozen: Default::default(),
            thawed: Mutex::default(),
            proxies: std::array::from_fn(|_| Proxy::start(port)),
            pooler,
            server: Mutex::new(server),
            project,
            program,
            journal: Mutex::default(),
        }
    }

    pub fn client(&self, arguments: &str) -> Process {
        let mut python = self.project.any_command("python");
        python.env("PYTHONPATH", workspace_root().join("python"));
        Process::start(python.arg("client.py").args(arguments.split(' ')))
    }

    pub fn start_workers(&self) {
        (0..WORKERS).for_each(|place| self.start_worker(place));
    }

    fn start_worker(&self, place: usize) {
        let mut workers = self.workers[place].lock().unwrap();
        let name = format!("w{place}.{}", workers.len());
        let given = |variable: &str| env::var_os(variable).map(PathBuf::from);
        let (program, start) = match self.program {
            Program::Hello => {
                (given("CELERIAC_TEST_RUST_PROGRAM").unwrap_or_else(|| example_bin("hello")), "worker")
            }
            _ => (given("CELERIAC_TEST_PROGRAM").unwrap_or_else(|| cargo_bin("celeriac")), "-A proj worker"),
        };
        let line = format!(
            "{start} -l info -c 2 -n {name}@h --without-mingle task_acks_late=true {NO_BACKOFF} {RESTART_LATE} \
             celeriac_lost_after={}",
            LOST_AFTER.as_secs_f64()
        );
        let (login, _) = self.project.broker.rsplit_once(':').unwrap();
        let url = format!("{login}:{}/{DATABASE}", self.proxies[place].port());
        let mut command = self.project.any_command(program);
        command.args(line.split(' ')).env("CELERY_BROKER_URL", &url).env("CELERY_RESULT_BACKEND", &url);
        workers.push(Arc::new(Worker { name, process: Process::start(&command), is_killed: false.into() }));
    }

    /// The fault meets the worker in this place, or the next one that is not frozen. A freeze goes on in the `scope`.
    pub fn inject<'a>(&'a self, scope: &'a Scope<'a, '_>, kind: &str, place: usize, percent: &str) {
        let mut places = (place..place + WORKERS).map(|place| place % WORKERS);
        let place = places.find(|place| !self.is_frozen[*place].load(Ordering::SeqCst)).unwrap();
        let (worker, proxy) =
            (self.workers[place].lock().unwrap().last().unwrap().clone(), &self.proxies[place]);
        if kind == "freeze" {
            // Before that, it holds no task.
            worker.process.wait_for_line(" ready.", DEADLINE);
        }
        self.note(&format!(
            "{kind} {}, due at {percent}%",
            if kind == "crash" { "the server" } else { &worker.name }
        ));
        match kind {
            "crash" => self.server.lock().unwrap().restart(),
            "kill" => {
                worker.is_killed.store(worker.process.exit_status().is_none(), Ordering::SeqCst);
                worker.process.kill();
                self.start_worker(place);
            }
            "freeze" => {
                self.is_frozen[place].store(true, Ordering::SeqCst);
                worker.process.signal_group(Signal::STOP);
                scope.spawn(move || self.thaw_when_lost(worker, place));
            }
            "cut" => {
                proxy.cut();
                self.pooler.iter().for_each(|(_, proxy)| proxy.cut());
            }
            "cut-request" => cut_after_an_end(proxy, false),
            "lose-answer" => cut_after_an_end(proxy, true),
            _ => panic!("there is no fault {kind}"),
        }
    }

    /// Lets it go on just when its messages have returned to the queue.
    fn thaw_when_lost(&self, worker: Arc<Worker>, place: usize) {
        let (begun, connects) = (Instant::now(), connects(&worker));
        let ask = |query: &str| self.server.lock().unwrap().sql(DATABASE, query);
        let since = ask("SELECT now() + interval '2 s'");
        let silent = format!(
            "SELECT count(*) FROM celeriac.owner AS one WHERE renewed_at < '{since}'
             AND NOT (celeriac.is_alive(one) AND celeriac.last_renewal(one) > '{since}')"
        );
        thread::sleep(LOST_AFTER.saturating_sub(begun.elapsed()));
        // If they never return, the client reports what is stuck.
        while ask(&silent) != "0" && begun.elapsed() < DEADLINE / 2 {
            thread::sleep(Duration::from_millis(300));
        }
        worker.process.signal_group(Signal::CONT);
        self.note(&format!("thaw {}", worker.name));
        self.thawed.lock().unwrap().push((worker, connects));
        self.is_frozen[place].store(false, Ordering::SeqCst);
    }

    pub fn wait_for_thawed_workers(&self) {
        for (worker, before) in self.thawed.lock().unwrap().iter() {
            let is_back = || connects(worker) > *before || worker.process.exit_status().is_some();
            eventually(DEADLINE, &format!("{} connects again", worker.name), || is_back().then_some(()));
        }
    }

    fn all_workers(&self) -> impl Iterator<Item = Arc<Worker>> {
        self.workers.iter().flat_map(|workers| workers.lock().unwrap().clone())
    }

    /// The last words of those that have panicked, or have ended by themselves.
    pub fn crashed_workers(&self) -> String {
        let last_words = |worker: Arc<Worker>| {
            let log = worker.process.log();
            let has_ended =
                !worker.is_killed.load(Ordering::SeqCst) && worker.process.exit_status().is_some();
            let end = log.find("panicked").map(|at| at + 1000).or(has_ended.then_some(log.len()))?;
            let words = log.floor_char_boundary(end.saturating_sub(2000))..log.floor_char_boundary(end);
            Some(format!("{} has crashed:\n{}\n", worker.name, &log[words]))
        };
        self.all_workers().filter_map(last_words).collect()
    }

    /// The name and the log of each worker.
    pub fn logs(&self) -> impl Iterator<Item = (String, String)> {
        self.all_workers().map(|worker| (worker.name.clone(), worker.process.log()))
    }

    fn note(&self, event: &str) {
        self.journal.lock().unwrap().push(format!("{} {event}", chrono::Utc::now().format("%T%.3f")));
    }

    pub fn journal(&self) -> String {
        self.journal.lock().unwrap().join("\n")
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.proxies.iter().chain(self.pooler.iter().map(|(_, proxy)| proxy)).for_each(Proxy::close);
    }
}

fn connects(worker: &Worker) -> usize {
    worker.process.log().matches("Connected to ").count()
}

/// Breaks the connections once the server has got the end of a task: while it works on that, or when it answers.
fn cut_after_an_end(proxy: &Proxy, awaits_answer: bool) {
    let ((on_request, due), has_passed) = (mpsc::channel(), Arc::new(AtomicBool::new(false)));
    let (on_answer, has_seen) = (on_request.clone(), has_passed.clone());
    proxy.edit_answers(move |bytes| {
        let is_lost = has_seen.load(Ordering::SeqCst) && on_answer.send(()).is_ok();
        (!is_lost).then(|| bytes.to_vec())
    });
    proxy.edit_requests(move |bytes| {
        if bytes.windows(7).any(|word| word == b"SUCCESS") {
            has_passed.store(true, Ordering::SeqCst);
            if !awaits_answer {
                let _ = on_request.send(());
            }
        }
        Some(bytes.to_vec())
    });
    let _ = due.recv_timeout(AMBUSH);
    proxy.cut();
    // Without the receiver, answers pass again.
    drop(due);
    proxy.edit_requests(|bytes| Some(bytes.to_vec()));
}
