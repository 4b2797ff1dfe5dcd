//! The Rust library beside apalis and Celery, by the programs in `benches/library`.

mod chord;
mod compile;
mod drained;
mod package;

use anyhow::Result;

use self::drained::CONCURRENCIES;
use self::package::Broker;
use super::driver::run;
use super::options::Options;
use crate::setup::setup;

pub fn library(options: &Options) -> Result<()> {
    let count = options.get("--count")?;
    setup()?;
    package::build_release()?;
    let drained = Broker::ALL
        .into_iter()
        .flat_map(|broker| CONCURRENCIES.map(|slots| drained::row(broker, slots, count)));
    let costs = Broker::ALL.map(|broker| drained::costs(broker, count));
    run(options, drained.chain(costs).chain([chord::row()]).chain(Broker::ALL.map(compile::row)).collect())
}
