//! The table of the manual, and a target for each of its lines.

use super::chords::{QUERY_TIME, WORKER_CPU};
use super::idle::{QUERIES, WAIT};
use super::trial::{RATE, SERVER_CPU};
use super::whole_app::{GET, IN_CHAINS, LARGE_CHORD, SEND_IN_GROUP, SMALL_CHORD};
use crate::bench::driver::{Figures, Measured, shown};
use crate::bench::table::median;

/// What celeriac's figure should be.
#[derive(Clone, Copy)]
enum Target {
    /// A multiple of the highest other figure.
    AtLeast(f64),
    /// A multiple of the lowest.
    AtMost(f64),
    /// The figure itself.
    Limit(f64),
}

/// A title, the row, the contender that is judged, its figure, and the target.
type Line = (&'static str, &'static str, &'static str, &'static str, Target);

#[rustfmt::skip]
const LINES: [Line; 17] = [
    ("tasks a second of a Django app", "whole-app", "celeriac", RATE, Target::AtLeast(3.0)),
    ("the same in chains", "whole-app", "celeriac", IN_CHAINS, Target::AtLeast(2.5)),
    ("`delay().get()`, ms", "whole-app", "celeriac", GET, Target::AtMost(1.5)),
    ("a chord of 10, ms", "whole-app", "celeriac", SMALL_CHORD, Target::AtMost(0.7)),
    ("a chord of 1,000, ms", "whole-app", "celeriac", LARGE_CHORD, Target::AtMost(0.33)),
    ("sending a task of a large group, ms", "whole-app", "celeriac", SEND_IN_GROUP, Target::AtMost(0.5)),
    ("tasks a second, two at once", "serial", "celeriac", RATE, Target::AtLeast(3.0)),
    ("the server's CPU time for such a task, µs", "serial", "celeriac", SERVER_CPU, Target::AtMost(0.6)),
    ("tasks a second with adaptive delivery", "adaptive", "celeriac", RATE, Target::AtLeast(1.25)),
    ("tasks a second in Rust", "rust", "celeriac", RATE, Target::AtLeast(1.0)),
    ("an idle worker starts a task after, ms", "idle", "celeriac", WAIT, Target::AtMost(2.0)),
    ("its queries a second", "idle", "celeriac", QUERIES, Target::Limit(3.0)),
    ("its queries a second beside waiting chords", "chords", "waiting", QUERIES, Target::AtMost(1.1)),
    ("their time in the server, ms a second", "chords", "waiting", QUERY_TIME, Target::AtMost(1.5)),
    ("its own CPU time, ms a second", "chords", "waiting", WORKER_CPU, Target::AtMost(1.5)),
    ("tasks a second behind the countdowns", "backlog", "countdowns", RATE, Target::AtLeast(0.8)),
    ("tasks a second with the waiting tasks", "backlog", "waiting", RATE, Target::AtLeast(0.8)),
];

/// Prints the lines whose rows were measured, as Markdown.
pub fn print(measured: &[Measured]) {
    println!("| | compared with | celeriac | target |\n|---|---|---|---|");
    LINES.iter().filter_map(|line| text(line, measured)).for_each(|text| println!("{text}"));
}

fn text(&(title, row, judged, figure, target): &Line, measured: &[Measured]) -> Option<String> {
    let contenders = &measured.iter().find(|measured| measured.row == row)?.contenders;
    let series = |rounds: &[Figures]| -> Vec<f64> {
        rounds.iter().flatten().filter(|(name, _)| *name == figure).map(|(_, value)| *value).collect()
    };
    let own = series(&contenders.iter().find(|(name, _)| name == judged)?.1);
    let is_ours = |name: &str| LINES.iter().any(|line| line.2 == name);
    let others =
        contenders.iter().filter(|(name, _)| !is_ours(name)).map(|(name, rounds)| (name, series(rounds)));
    let sign = if matches!(target, Target::AtLeast(_)) { -1.0 } else { 1.0 };
    let rank = |(_, figures): &(&String, Vec<f64>)| sign * median(figures.clone());
    let (name, best) = others.min_by(|one, other| rank(one).total_cmp(&rank(other)))?;
    let ratio = median(own.iter().zip(&best).map(|(own, best)| own / best).collect());
    let own = median(own);
    let (wanted, is_met) = match target {
        Target::AtLeast(least) => (format!("at least {least} times"), ratio >= least),
        Target::AtMost(most) => (format!("at most {most} times"), ratio <= most),
        Target::Limit(most) => (format!("at most {most}"), own <= most),
    };
    let [best, own, ratio] = [median(best), own, ratio].map(shown);
    let verdict = if is_met { "" } else { ": missed" };
    Some(format!("| {title} | {name}: {best} | {own} ({ratio}) | {wanted}{verdict} |"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn celeriac_is_judged_against_the_best_peer_for_each_figure() {
        let contender =
            |name: &str, rate, cpu| (name.to_owned(), vec![vec![(RATE, rate), (SERVER_CPU, cpu)]]);
        let contenders = vec![
            contender("fast", 500.0, 2000.0),
            contender("thrifty", 400.0, 1000.0),
            contender("celeriac", 1500.0, 700.0),
        ];
        let measured = [Measured { row: "serial".to_owned(), contenders }];
        let lines: Vec<_> = LINES.iter().filter_map(|line| text(line, &measured)).collect();
        assert_eq!(lines.len(), 2);
        assert!(lines[0].ends_with("| fast: 500 | 1500 (3.00) | at least 3 times |"), "{lines:?}");
        assert!(
            lines[1].ends_with("| thrifty: 1000 | 700 (0.70) | at most 0.6 times: missed |"),
            "{lines:?}"
        );
    }
}
