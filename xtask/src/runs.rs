//! What the tasks have noted: from outside, whatever the worker says.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

/// The length of a note: `e00000007`, `l00000008`.
const NOTE: usize = 10;

/// The file that every task writes a line to when it runs.
pub struct Runs(pub PathBuf);

/// How often tasks ran, of one kind.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    pub lost: usize,
    pub repeated: usize,
}

impl Runs {
    /// How many there were so far.
    pub fn count(&self) -> usize {
        let length = fs::metadata(&self.0).map_or(0, |file| file.len());
        usize::try_from(length).unwrap_or(usize::MAX) / NOTE
    }

    /// What became of the tasks with an even number, which are acknowledged early, and of the others. Before the `owed` ones,
    /// none counts as lost.
    pub fn tally(&self, owed: &Range<usize>) -> [Tally; 2] {
        let notes = fs::read(&self.0).unwrap_or_default();
        let mut times = vec![0_usize; owed.end];
        for note in notes.chunks(NOTE) {
            let number = note.get(1..NOTE - 1).and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
            if let Some(times) = number.and_then(|number: usize| times.get_mut(number)) {
                *times += 1;
            }
        }
        let mut tallies = [Tally::default(); 2];
        for (number, times) in times.into_iter().enumerate() {
            let Some(tally) = tallies.get_mut(number % 2) else { continue };
            tally.lost += usize::from(times == 0 && owed.contains(&number));
            tally.repeated += times.saturating_sub(1);
        }
        tallies
    }
}

#[cfg(test)]
mod tests {
    use celeriac_testkit::TempDir;

    use super::*;

    #[test]
    fn lost_and_repeated_ones_are_told_apart() {
        let dir = TempDir::new();
        dir.write("runs", "e00000000\nl00000001\ne00000004\nl00000001\ne00000006\nl00000001\n");
        let runs = Runs(dir.path().join("runs"));
        assert_eq!(runs.count(), 6);
        let tally = |lost, repeated| Tally { lost, repeated };
        assert_eq!(runs.tally(&(0..8)), [tally(1, 0), tally(3, 2)]);
        assert_eq!(runs.tally(&(5..8)), [tally(0, 0), tally(2, 2)]);
    }
}
