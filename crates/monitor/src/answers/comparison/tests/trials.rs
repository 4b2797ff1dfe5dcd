//! Seeded deploys that ask each minute for half an hour, as the guide's script does. `--nocapture` shows the figures.

use super::{Verdict, judge, random, row};

const DEPLOYS: u64 = 200;

/// An app whose names are as frequent as 1, 1/2, 1/3 and so on, with one new worker beside four old ones.
#[derive(Debug)]
struct App {
    names: usize,
    /// The runs of the new worker in a minute.
    pace: usize,
    /// The share of runs that fail, and what the new worker adds to it for one name.
    failing: f64,
    rise: (usize, f64),
}

impl App {
    /// The minute in which a deploy passes.
    fn deploy(&self, seed: u64) -> Option<u32> {
        let mut chance = random(seed);
        let mut rows: Vec<_> = (0..self.names).map(|name| row(name, [(0, 0); 2])).collect();
        let mut sum = 0.0;
        let bounds = Vec::from_iter((1..=self.names).map(|rank| {
            sum += 1.0 / rank as f64;
            sum
        }));
        for minute in 1..=30 {
            for _ in 0..5 * self.pace {
                let (drawn, is_new) = (chance() * sum, chance() < 0.2);
                let name = bounds.partition_point(|bound| *bound < drawn);
                let rise = if is_new && name == self.rise.0 { self.rise.1 } else { 0.0 };
                let side = if is_new { &mut rows[name].new } else { &mut rows[name].old };
                side.counts.add(u8::from(chance() < self.failing + rise));
            }
            match judge(&mut rows).verdict {
                Verdict::NotWorse => return Some(minute),
                Verdict::Worse => return None,
                Verdict::Undecided => {}
            }
        }
        None
    }

    /// The minutes of the deploys that pass, in order.
    fn passes(&self) -> Vec<u32> {
        let mut minutes: Vec<_> = (0..DEPLOYS).filter_map(|seed| self.deploy(seed)).collect();
        minutes.sort_unstable();
        println!(
            "{self:?}: {} of {DEPLOYS} pass, median {:?}",
            minutes.len(),
            minutes.get(minutes.len() / 2)
        );
        minutes
    }
}

#[test]
fn equal_groups_pass_within_minutes() {
    let apps =
        [(1, 20, 0.0, 4), (1, 20, 0.02, 6), (1, 20, 0.2, 10), (10, 100, 0.01, 15), (50, 300, 0.01, 18)];
    let found = apps.map(|(names, pace, failing, limit)| {
        let minutes = App { names, pace, failing, rise: (0, 0.0) }.passes();
        minutes.len() >= 185 && minutes[minutes.len() / 2] <= limit
    });
    assert_eq!(found, [true; 5]);
}

#[test]
fn a_clear_rise_seldom_passes_and_a_large_one_hardly_ever() {
    let apps = [
        (1, 20, 0.0, (0, 0.1), 6),
        (1, 20, 0.02, (0, 0.1), 10),
        (1, 20, 0.2, (0, 0.1), 14),
        (10, 100, 0.01, (4, 0.1), 10),
        (1, 20, 0.0, (0, 0.25), 0),
        (1, 20, 0.2, (0, 0.25), 0),
        (10, 100, 0.01, (9, 0.25), 2),
    ];
    let found = apps
        .map(|(names, pace, failing, rise, most)| App { names, pace, failing, rise }.passes().len() <= most);
    assert_eq!(found, [true; 7]);
}
