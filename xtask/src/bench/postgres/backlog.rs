//! celeriac's rate while its table is large.

use std::cell::OnceCell;

use anyhow::Result;

use super::contender::{Contender, Programs};
use super::server::Server;
use super::trial::Trial;
use crate::bench::driver::Figures;

pub const KINDS: [(&str, Kind); 3] =
    [("plain", Kind::Plain), ("countdowns", Kind::Countdowns), ("waiting", Kind::Waiting)];

/// What the queue has beside the tasks that are measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Plain,
    /// Older tasks that are due tomorrow.
    Countdowns,
    /// Tasks that could run.
    Waiting,
}

/// All rounds share the large tables, because they take long to fill.
pub struct Backlogs<'a> {
    programs: &'a Programs,
    server: &'a Server,
    count: u32,
    size: u32,
    trials: OnceCell<Vec<Trial<'a>>>,
}

impl<'a> Backlogs<'a> {
    /// A round measures up to `count` tasks, beside `size` others.
    pub fn new(programs: &'a Programs, server: &'a Server, count: u32, size: u32) -> Self {
        Backlogs { programs, server, count, size, trials: OnceCell::new() }
    }

    pub fn drain(&self, kind: Kind) -> Result<Figures> {
        let trials = match self.trials.get() {
            Some(trials) => trials,
            None => {
                let filled = KINDS.iter().map(|(_, kind)| self.fill(*kind)).collect::<Result<_>>()?;
                // Otherwise the server would write them out during the first rounds.
                self.server.sql("CHECKPOINT");
                self.trials.get_or_init(|| filled)
            }
        };
        let trial = &trials[kind as usize];
        trial.script("fill 1")?;
        trial.copy_last_task(self.count, "NULL");
        trial.drain(self.count)
    }

    fn fill(&self, kind: Kind) -> Result<Trial<'a>> {
        let trial = Trial::new(Contender::Standard, self.programs, self.server)?;
        trial.fill(1)?;
        match kind {
            Kind::Plain => {}
            Kind::Countdowns => {
                trial.copy_last_task(self.size, "now() + interval '1 day' + number * interval '10 ms'");
            }
            Kind::Waiting => trial.copy_last_task(self.size, "NULL"),
        }
        // Autovacuum would have done this while such a backlog grew.
        trial.sql("VACUUM ANALYZE celeriac.message");
        Ok(trial)
    }
}
