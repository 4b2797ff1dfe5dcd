use celeriac::workflow::chain;
use celeriac::{App, State, Task, TaskError};

#[celeriac::task]
async fn ship(id: u64) -> u64 {
    id
}

async fn without_attribute(_id: u64) {}

async fn calls(app: App) {
    let _ = app.send(ship(1)).await;
    let _ = app.send(chain![ship::new(1), ship::s()]).await;
    let _ = app.start(ship::new(1)).await;
    let _ = App::builder("shop").task(without_attribute);
}

#[celeriac::task]
async fn question_mark(task: Task) -> Result<(), TaskError> {
    anyhow::Ok(())?;
    Err(task.retry())
}

#[derive(Clone)]
struct Pool;

#[celeriac::task]
async fn wrong_state(_pool: State<Pool>) {}

const DAILY: &str = "10/d";
const NOWHERE: &str = "";
const SECONDS: f64 = 1.5;

#[celeriac::task(rate_limit = DAILY, queue = NOWHERE)]
async fn wrong_texts() {}

#[celeriac::task(time_limit = SECONDS)]
async fn wrong_time() {}

fn main() {}
