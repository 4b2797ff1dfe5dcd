//! Looks for deployments in which celeriac keeps its slots less busy than Celery does.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use celeriac_testkit::{Process, Proxy, Python, RabbitMq, Redis, TempDir, eventually};

use super::options::Options;
use super::programs::{celery, chosen};
use crate::cargo::output;
use crate::dice::Dice;
use crate::files::workspace_file;

const DEADLINE: Duration = Duration::from_secs(200);
/// A slow worker is judged by what it has done in this time.
const ENOUGH: Duration = Duration::from_secs(7);

#[derive(Debug)]
struct Shape {
    kind: &'static str,
    delay_ms: u64,
    pool: &'static str,
    slots: usize,
    queues: usize,
    /// How many of the queues have tasks.
    used: usize,
    acks: &'static str,
    millis: usize,
}

impl Shape {
    fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed);
        let pools = [
            ("prefork", 1),
            ("prefork", 2),
            ("prefork", 4),
            ("prefork", 16),
            ("threads", 16),
            ("gevent", 100),
        ];
        let ((pool, slots), queues) = (dice.pick(&pools), dice.pick(&[1, 4, 20, 20]));
        Shape {
            kind: ["classic", "quorum", "redis"][seed as usize % 3],
            delay_ms: [0, 2, 10][seed as usize / 3 % 3],
            pool,
            slots,
            queues,
            used: dice.pick(&[1, 1, 2, 20]).min(queues),
            acks: dice.pick(&["early", "late"]),
            millis: dice.pick(&[20, 100, 250, 500]),
        }
    }
}

pub fn shapes(options: &Options) -> Result<()> {
    let (first, count): (u64, u64) = (options.get("--seed")?, options.get("--count")?);
    let celeriac = chosen(options)?;
    let (rabbitmq, mut worst) = (RabbitMq::start_plain(), f64::MAX);
    let seeds =
        options.select((first..first + count).map(|seed| seed.to_string()).collect(), String::as_str)?;
    for seed in seeds {
        let shape = Shape::draw(seed.parse()?);
        let (theirs, ours) = (busy(&rabbitmq, None, &shape)?, busy(&rabbitmq, Some(&celeriac), &shape)?);
        println!("{seed:>3}  Celery {theirs:.3}  celeriac {ours:.3}  ratio {:.3}  {shape:?}", ours / theirs);
        worst = worst.min(ours / theirs);
    }
    println!("the worst ratio is {worst:.3}");
    Ok(())
}

/// The share of the slots' time that tasks fill, from the start of the first tenth to that of the last task.
fn busy(rabbitmq: &RabbitMq, program: Option<&Path>, shape: &Shape) -> Result<f64> {
    let (vhost, redis, dir) = (rabbitmq.vhost(), Redis::start_without_fsync(), TempDir::new());
    let (url, port) =
        if shape.kind == "redis" { (redis.url(0), redis.port()) } else { (vhost.url(), rabbitmq.port()) };
    let network =
        (shape.delay_ms > 0).then(|| Proxy::with_delay(port, Duration::from_millis(shape.delay_ms)));
    let distant =
        url.replace(&format!(":{port}/"), &format!(":{}/", network.as_ref().map_or(port, Proxy::port)));
    dir.write("shapesapp.py", workspace_file("benches/shapes/shapesapp.py"));
    let here = |mut command: Command, url: &str| {
        let numbers = [
            ("QUEUES", shape.queues),
            ("USED", shape.used),
            ("SLOTS", shape.slots),
            ("MILLIS", shape.millis),
        ];
        command.envs(numbers.map(|(name, number)| (name, number.to_string()))).current_dir(dir.path());
        command.envs([("CELERY_BROKER_URL", url), ("KIND", shape.kind), ("ACKS", shape.acks)]);
        command
    };
    let count: usize = output(here(Python::find().command(), &url).arg("shapesapp.py"))?.trim().parse()?;
    let (file, slots) = (dir.write("runs", ""), shape.slots.to_string());
    let options = ["-A", "shapesapp", "worker", "--without-mingle", "-P", shape.pool, "-c", &slots];
    let (worker, mut first) = (Process::start(here(celery(program), &distant).args(options)), None);
    let text = eventually(DEADLINE, "the tasks", || {
        let text = fs::read_to_string(&file).ok().filter(|text| text.ends_with('\n'))?;
        (first.get_or_insert_with(Instant::now).elapsed() > ENOUGH || text.lines().count() >= count)
            .then_some(text)
    });
    let parse = |(start, length): (&str, &str)| Some((start.parse().ok()?, length.parse().ok()?));
    let runs: Vec<(f64, f64)> = text.lines().filter_map(|line| parse(line.split_once(' ')?)).collect();
    ensure!(runs.len() > 2, "too few tasks have run:\n{}", worker.log());
    let (from, to) = (runs[runs.len() / 10].0, runs[runs.len() - 1].0);
    let filled: f64 =
        runs.iter().map(|(start, length)| (to.min(start + length) - from.max(*start)).max(0.0)).sum();
    Ok(filled / (to - from) / shape.slots as f64)
}
