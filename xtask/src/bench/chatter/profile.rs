//! On which commands Redis spends its time.

use std::collections::BTreeMap;

use super::server::Server;
use crate::bench::table::print;

/// How many commands are shown.
const SHOWN: usize = 10;

/// The calls and microseconds of each command so far. It is empty for other brokers.
#[derive(Debug, PartialEq)]
pub struct Profile(BTreeMap<String, [f64; 2]>);

impl Profile {
    pub fn read(server: &Server) -> Self {
        Self::parse(&server.ask_redis("INFO commandstats"))
    }

    fn parse(info: &str) -> Self {
        let command = |line: &str| {
            let (name, figures) = line.strip_prefix("cmdstat_")?.split_once(':')?;
            let figure = |key| figures.split(',').find_map(|field| field.strip_prefix(key)?.parse().ok());
            Some((name.to_owned(), [figure("calls=")?, figure("usec=")?]))
        };
        Self(info.lines().filter_map(command).collect())
    }

    /// Prints the commands that have taken the most time since an earlier profile.
    pub fn print_since(mut self, earlier: &Self, workers: usize) {
        for (name, [calls, time]) in &mut self.0 {
            let [calls_before, time_before] = earlier.0.get(name).copied().unwrap_or_default();
            (*calls, *time) = (*calls - calls_before, *time - time_before);
        }
        let mut commands: Vec<_> = self.0.into_iter().filter(|(_, [calls, _])| *calls > 0.0).collect();
        commands.sort_by(|(_, [_, one]), (_, [_, other])| other.total_cmp(one));
        let row = |(name, [calls, time]): &(String, [f64; 2])| {
            let figures =
                [calls / workers as f64, time / calls, time / 1e3].map(|figure| format!("{figure:.1}"));
            [&[format!("    {name}")], &figures[..]].concat()
        };
        let rows: Vec<_> = commands.iter().take(SHOWN).map(row).collect();
        if !rows.is_empty() {
            print(&["    command", "calls a worker", "us a call", "ms in all"], &rows);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Profile;

    #[test]
    fn calls_and_time_are_read_by_command() {
        let info =
            "# Commandstats\r\ncmdstat_client|id:calls=3,usec=12,usec_per_call=4.00,failed_calls=1\r\n";
        assert_eq!(Profile::parse(info), Profile([("client|id".to_owned(), [3.0, 12.0])].into()));
    }
}
