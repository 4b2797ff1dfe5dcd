//! PostgreSQL as the broker and the result store, beside Celery on Redis and task queues that were made for it.

mod backlog;
mod chords;
mod contender;
mod growth;
mod idle;
pub mod server;
mod targets;
mod trial;
mod whole_app;

use anyhow::Result;

use self::backlog::Backlogs;
use self::contender::{Contender, Programs};
pub use self::growth::growth;
use self::server::Server;
use self::trial::Trial;
use super::driver::{Row, measure_and_print};
use super::options::Options;

/// Each runs two tasks at once.
const SERIAL: [(&str, Contender); 4] = [
    ("PgQueuer", Contender::PgQueuer { batch: 1 }),
    ("Procrastinate", Contender::Procrastinate),
    ("Awa", Contender::Awa { slots: 1 }),
    ("celeriac", Contender::Standard),
];
const ADAPTIVE: [(&str, Contender); 2] =
    [("Awa", Contender::Awa { slots: 128 }), ("celeriac", Contender::Adaptive)];
const RUST: [(&str, Contender); 2] =
    [("PgQueuer", Contender::PgQueuer { batch: 100 }), ("celeriac", Contender::Rust)];

pub fn postgres(options: &Options) -> Result<()> {
    let count: u32 = options.get("--count")?;
    let (programs, server) = (&Programs::with_peers(options)?, &Server::start(&[]));
    let drained = |name: &str, contenders: &[(&str, Contender)], count: u32| {
        Row::new(name, contenders.to_vec(), move |contender| {
            let trial = Trial::new(*contender, programs, server)?;
            trial.fill(count)?;
            trial.drain(count)
        })
    };
    let backlogs = Backlogs::new(programs, server, count, options.get("--backlog")?);
    let chords: u32 = options.get("--chords")?;
    let rows = vec![
        Row::new("whole-app", whole_app::STACKS, |stack| {
            whole_app::measure(*stack, programs, server, count / 4)
        }),
        drained("serial", &SERIAL, count),
        drained("adaptive", &ADAPTIVE, 5 * count),
        drained("rust", &RUST, 10 * count),
        Row::together("idle", SERIAL.map(|(name, _)| name.to_owned()).into(), |_| {
            idle::measure(&SERIAL.map(|(_, contender)| contender), programs, server)
        }),
        Row::together("chords", chords::NAMES.map(str::to_owned).into(), |_| {
            chords::measure(programs, server, chords)
        })
        .once(),
        // It comes last, because the server is busy with its large tables for a while.
        Row::new("backlog", backlog::KINDS, |kind| backlogs.drain(*kind)),
    ];
    targets::print(&measure_and_print(options, rows)?);
    Ok(())
}
