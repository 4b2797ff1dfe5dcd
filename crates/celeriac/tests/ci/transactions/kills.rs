//! Callers die at random moments. They are processes of this test program.

use std::env;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use celeriac::App;
use celeriac::workflow::group;
use celeriac_testkit::{Postgres, eventually};
use tokio::net::UnixStream;
use tokio_postgres::{Config, NoTls, Transaction};

use super::support::{DEADLINE, call};

const TRANSACTIONS: u64 = 1000;
/// The seed of a caller, the port of the server and the folder of its socket, which needs no slow login.
const CALLER: &str = "CELERIAC_TEST_CALLER";
const BEGUN: &str = "a transaction has begun";

fn dice(seed: impl Hash, sides: u32) -> u32 {
    let mut hasher = DefaultHasher::new();
    seed.hash(&mut hasher);
    (hasher.finish() % u64::from(sides)) as u32
}

/// Inserts one row or several, and sends a task for each: before or after them.
async fn order(app: &App, tx: &Transaction<'_>, name: &str) {
    let ids: Vec<_> = (0..=dice((name, "size"), 3)).map(|index| format!("{name}-{index}")).collect();
    let insert = async || tx.execute("INSERT INTO orders SELECT unnest($1::text[])", &[&ids]).await.unwrap();
    let sends_first = dice((name, "order"), 2) == 0;
    if !sends_first {
        insert().await;
    }
    match &ids[..] {
        [id] => drop(app.send_in(tx, call(id)).await.unwrap()),
        ids => drop(app.start_in(tx, group(ids.iter().map(|id| call(id)))).await.unwrap()),
    }
    if sends_first {
        insert().await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn call_until_killed(seed: &str, port: &str, folder: &str) {
    let broker = format!("postgresql://celeriac@/postgres?host={folder}&port={port}");
    let app = App::builder("shop").broker(broker).result_backend("memory://kills").build().unwrap();
    let stream = UnixStream::connect(format!("{folder}/.s.PGSQL.{port}")).await.unwrap();
    let connecting = Config::new().user("celeriac").dbname("postgres").connect_raw(stream, NoTls).await;
    let (mut client, connection) = connecting.unwrap();
    tokio::spawn(connection);
    for number in 0..u64::MAX {
        let (name, mut tx) = (format!("{seed}-{number}"), client.transaction().await.unwrap());
        // Without its test, it fails here.
        println!("{BEGUN}");
        order(&app, &tx, &name).await;
        for name in (0..dice((&name, "savepoints"), 3)).map(|index| format!("{name}-inner{index}")) {
            let savepoint = tx.transaction().await.unwrap();
            order(&app, &savepoint, &name).await;
            if dice(&name, 2) == 0 { savepoint.rollback().await } else { savepoint.commit().await }.unwrap();
        }
        if dice(&name, 4) == 0 { tx.rollback().await } else { tx.commit().await }.unwrap();
    }
}

/// Lets a caller run some transactions, and kills it after a random share of the time that the last one took. Returns how
/// many it has begun.
fn kill_caller(server: &Postgres, seed: &str) -> u64 {
    let name = concat!(module_path!(), "::long::killed_callers_leave_one_task_for_each_committed_row");
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", name.split_once("::").unwrap().1, "--nocapture"]).stdout(Stdio::piped());
    command.env(CALLER, format!("{seed} {} {}", server.port(), server.socket_dir().display()));
    let mut caller = command.spawn().unwrap();
    let lines = BufReader::new(caller.stdout.take().unwrap()).lines();
    let mut starts = lines.filter(|line| line.as_ref().unwrap().contains(BEGUN)).map(|_| Instant::now());
    let times: Vec<_> = starts.by_ref().take(2 + dice((seed, "transactions"), 5) as usize).collect();
    if let [.., before, last] = times[..] {
        std::thread::sleep((last - before) * dice((seed, "moment"), 1000) / 1000);
    }
    caller.kill().unwrap();
    assert_eq!(caller.wait().unwrap().signal(), Some(9), "the caller {seed} has ended by itself");
    (times.len() + starts.count()) as u64
}

mod long {
    use super::*;

    #[test]
    fn killed_callers_leave_one_task_for_each_committed_row() {
        if let Ok(caller) = env::var(CALLER) {
            let [seed, port, folder] = caller.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                panic!("{caller}")
            };
            return call_until_killed(seed, port, folder);
        }
        let seed = env::var("CELERIAC_TEST_SEED").unwrap_or_else(|_| "1".to_owned());
        let (server, begun) = (Postgres::start(), AtomicU64::new(0));
        let sql = |statements| server.sql("postgres", statements);
        sql("CREATE TABLE orders (id text PRIMARY KEY)");
        std::thread::scope(|scope| {
            for lane in 0..2 {
                let (server, begun, seed) = (&server, &begun, &seed);
                scope.spawn(move || {
                    for caller in (0..).take_while(|_| begun.load(Ordering::Relaxed) < TRANSACTIONS) {
                        begun.fetch_add(
                            kill_caller(server, &format!("{seed}-{lane}-{caller}")),
                            Ordering::Relaxed,
                        );
                    }
                });
            }
        });
        let sessions = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'";
        eventually(DEADLINE, "the callers' sessions have ended", || (sql(sessions) == "1").then_some(()));

        let wrong = "SELECT orders.id, task_id, copies FROM orders FULL JOIN \
                 (SELECT task_id, count(*) AS copies FROM celeriac.message GROUP BY task_id) AS tasks \
                 ON task_id = orders.id COLLATE \"C\" WHERE orders.id IS NULL OR copies IS DISTINCT FROM 1";
        assert_eq!(sql(wrong), "");
        // The sequence also counts the tasks that were rolled back.
        let counts = sql(
            "SELECT count(*), (SELECT last_value FROM celeriac.message_id_seq) - count(*) FROM celeriac.message",
        );
        assert!(counts.split('|').all(|count| count.parse::<u64>().unwrap() > TRANSACTIONS / 2), "{counts}");
    }
}
