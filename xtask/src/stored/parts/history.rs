//! The history of the monitor.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result};
use celeriac_testkit::{Process, eventually, free_port};
use serde_json::Value;

use crate::launcher::stop;
use crate::stored::build::{CELERIAC, HELLO};
use crate::stored::deployment::{DEADLINE, Deployment, keeps_fields};

/// Has the monitor record a success and a failure. Returns all tasks that it knows.
pub fn write(site: &Deployment<'_>) -> Result<Value> {
    let monitor = Monitor::start(site);
    let worker = site.worker("-E -Q watched");
    for (call, state) in [("tasks.add --args [2,3]", "SUCCESS"), (r#"tasks.fail --args ["no"]"#, "FAILURE")] {
        let id = site.run(HELLO, &format!("call {call} --queue watched"))?;
        eventually(DEADLINE, state, || monitor.tasks().ok().filter(|tasks| tasks[&id]["state"] == state));
    }
    let tasks = monitor.tasks()?;
    [worker, monitor.process].iter().try_for_each(stop)?;
    Ok(tasks)
}

/// The monitor adds tasks to the file, and still has the earlier ones.
pub fn check(site: &Deployment<'_>, expected: &Value) -> Result<()> {
    let tasks = write(site)?;
    expected.as_object().context("tasks")?.iter().try_for_each(|(id, task)| keeps_fields(task, &tasks[id]))
}

struct Monitor {
    process: Process,
    port: u16,
}

impl Monitor {
    fn start(site: &Deployment<'_>) -> Self {
        let port = free_port();
        let line = format!("monitor --port {port} --db monitor.sqlite --max-age 5200w --basic-auth u:p");
        let process = site.start(CELERIAC, &line);
        let monitor = Monitor { process, port };
        eventually(DEADLINE, "the monitor receives events", || {
            assert!(monitor.process.exit_status().is_none(), "{}", monitor.process.log());
            monitor.page("/metrics").ok().filter(|metrics| metrics.contains("\nceleriac_monitor_connected 1"))
        });
        monitor
    }

    fn tasks(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.page("/api/tasks")?)?)
    }

    fn page(&self, path: &str) -> Result<String> {
        let (mut socket, mut response) = (TcpStream::connect(("127.0.0.1", self.port))?, String::new());
        socket.set_read_timeout(Some(DEADLINE))?;
        write!(socket, "GET {path} HTTP/1.0\r\nHost: localhost\r\nAuthorization: Basic dTpw\r\n\r\n")?;
        socket.read_to_string(&mut response)?;
        Ok(response.split_once("\r\n\r\n").context("a body")?.1.to_owned())
    }
}
