//! What is measured.

use anyhow::{Context, Result};

use crate::bench::options::Options;

/// Whose cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    /// celeriac's, with its default gossip.
    Watch,
    /// celeriac's, heartbeats in a stream.
    Stream,
    /// celeriac's, with Celery's gossip.
    Classic,
    /// celeriac's, with its default gossip, of a Python app that signs its messages.
    Signed,
    /// Python's.
    Celery,
}

impl System {
    /// Its name in tables and in the plot.
    pub fn name(self) -> &'static str {
        match self {
            Self::Watch => "watch",
            Self::Stream => "stream",
            Self::Classic => "classic",
            Self::Signed => "signed",
            Self::Celery => "celery",
        }
    }

    /// Whether it has a lead and watchers.
    pub fn leads(self) -> bool {
        matches!(self, Self::Watch | Self::Stream)
    }
}

/// What the command line asks for.
#[derive(Debug)]
pub struct Plan {
    sizes: [(System, Vec<usize>); 5],
    /// How long a cluster at rest is counted.
    pub seconds: u64,
    /// How long idle workers on Redis are counted; 0 leaves them out.
    pub redis_seconds: u64,
    /// Whether the messages and connections of recovery are counted.
    pub has_recovery: bool,
    /// How long the largest watch cluster runs with all cores busy.
    pub minutes_loaded: u64,
    /// Where the plot and its data go, from the workspace's root.
    pub out: String,
}

impl Plan {
    pub fn new(options: &Options) -> Result<Self> {
        let parts = options.select(vec!["clusters", "redis", "recovery"], |part| part)?;
        let of = |name| match parts.contains(&"clusters") {
            true => sizes(&options.get::<String>(name)?),
            false => Ok(Vec::new()),
        };
        Ok(Self {
            sizes: [
                (System::Watch, of("--sizes")?),
                (System::Stream, of("--stream")?),
                (System::Classic, of("--classic")?),
                (System::Celery, of("--python")?),
                (System::Signed, of("--signed")?),
            ],
            seconds: options.get("--seconds")?,
            redis_seconds: if parts.contains(&"redis") { options.get("--redis-seconds")? } else { 0 },
            has_recovery: parts.contains(&"recovery"),
            minutes_loaded: options.get("--minutes-loaded")?,
            out: options.get("--out")?,
        })
    }

    /// All clusters, in their order.
    pub fn clusters(&self) -> impl Iterator<Item = (System, usize)> {
        self.sizes.iter().flat_map(|(system, sizes)| sizes.iter().map(|size| (*system, *size)))
    }

    /// Whether this is the cluster that is to run with all cores busy.
    pub fn is_loaded(&self, system: System, size: usize) -> bool {
        let largest =
            self.clusters().filter(|(other, _)| *other == System::Watch).map(|(_, size)| size).max();
        self.minutes_loaded > 0 && system == System::Watch && largest == Some(size)
    }
}

/// `10,100`; `0` for none.
fn sizes(text: &str) -> Result<Vec<usize>> {
    let sizes: Result<Vec<usize>, _> = text.split(',').map(str::parse).collect();
    let sizes = sizes.with_context(|| format!("sizes must be numbers with commas between, not {text}"))?;
    Ok(sizes.into_iter().filter(|size| *size > 0).collect())
}
