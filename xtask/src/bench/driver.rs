//! Measures the contenders of each row in turn, and prints medians with their ratios to the first contender.

use anyhow::{Context, Result, ensure};

use super::options::Options;
use super::table::{median, print};

/// What a contender gives in one round, each figure with its name and unit.
pub type Figures = Vec<(&'static str, f64)>;
/// Measures all contenders in the round with this number.
type Measure<'a> = Box<dyn Fn(usize) -> Result<Vec<Figures>> + 'a>;

/// One piece of work, and who does it.
pub struct Row<'a> {
    name: String,
    contenders: Vec<String>,
    measure: Measure<'a>,
    most_rounds: usize,
}

impl<'a> Row<'a> {
    /// `--only` selects it by this name. All contenders must give the same figures.
    pub fn new<C: 'a, N: Into<String>>(
        name: impl Into<String>,
        contenders: impl IntoIterator<Item = (N, C)>,
        measure: impl Fn(&C) -> Result<Figures> + 'a,
    ) -> Self {
        let contenders: Vec<(String, C)> =
            contenders.into_iter().map(|(name, each)| (name.into(), each)).collect();
        Row::together(name, contenders.iter().map(|(name, _)| name.clone()).collect(), move |round| {
            let mut all = vec![Vec::new(); contenders.len()];
            let mut turns: Vec<_> = contenders.iter().zip(&mut all).collect();
            // The order changes, so that a drift of the machine favours none.
            if round % 2 == 0 {
                turns.reverse();
            }
            for ((name, contender), figures) in turns {
                *figures = measure(contender).with_context(|| name.clone())?;
            }
            Ok(all)
        })
    }

    /// For contenders that run at the same time.
    pub fn together(
        name: impl Into<String>,
        contenders: Vec<String>,
        measure: impl Fn(usize) -> Result<Vec<Figures>> + 'a,
    ) -> Self {
        Row { name: name.into(), contenders, measure: Box::new(measure), most_rounds: usize::MAX }
    }

    /// For work that is slow and steady.
    pub fn once(self) -> Self {
        Row { most_rounds: 1, ..self }
    }

    /// The figures of each contender, round by round.
    fn measure(&self, rounds: usize) -> Result<Vec<Vec<Figures>>> {
        let mut all = vec![Vec::new(); self.contenders.len()];
        for round in 1..=rounds.min(self.most_rounds) {
            let measured = (self.measure)(round).with_context(|| self.name.clone())?;
            for ((name, rounds), figures) in self.contenders.iter().zip(&mut all).zip(measured) {
                eprintln!("round {round}: {}: {name}: {figures:.1?}", self.name);
                rounds.push(figures);
            }
        }
        Ok(all)
    }
}

/// What a row has measured.
pub struct Measured {
    pub row: String,
    /// The name of each contender, and its figures round by round.
    pub contenders: Vec<(String, Vec<Figures>)>,
}

/// Prints a table for each row that the options select.
pub fn run(options: &Options, rows: Vec<Row<'_>>) -> Result<()> {
    measure_and_print(options, rows).map(drop)
}

/// The same for a benchmark that has a summary.
pub fn measure_and_print(options: &Options, rows: Vec<Row<'_>>) -> Result<Vec<Measured>> {
    let mut measured = Vec::new();
    let rounds = options.get("--rounds")?;
    ensure!(rounds > 0, "--rounds must be at least 1");
    for row in options.select(rows, |row| &row.name)? {
        let all = row.measure(rounds)?;
        let Some(first) = all.first() else { continue };
        let names = first[0].iter().flat_map(|(name, _)| [*name, "ratio"]);
        let head: Vec<_> = [row.name.as_str()].into_iter().chain(names).collect();
        let line =
            |(name, rounds): (&String, &Vec<Figures>)| [vec![name.clone()], cells(rounds, first)].concat();
        print(&head, &row.contenders.iter().zip(&all).map(line).collect::<Vec<_>>());
        println!();
        measured.push(Measured { row: row.name, contenders: row.contenders.into_iter().zip(all).collect() });
    }
    Ok(measured)
}

/// The median of each figure, and the median of its ratios within the rounds.
fn cells(rounds: &[Figures], first: &[Figures]) -> Vec<String> {
    let medians = (0..first[0].len()).flat_map(|at| {
        let ratios = rounds.iter().zip(first).map(|(own, first)| own[at].1 / first[at].1);
        [median(rounds.iter().map(|round| round[at].1).collect()), median(ratios.collect())]
    });
    medians.map(shown).collect()
}

/// A figure with about three digits.
pub fn shown(figure: f64) -> String {
    match figure.abs() {
        size if !size.is_finite() => "-".to_owned(),
        100.0.. => format!("{figure:.0}"),
        10.0.. => format!("{figure:.1}"),
        _ => format!("{figure:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_compares_figures_of_the_same_round() {
        let rounds = |figures: [f64; 3]| figures.map(|figure| vec![("tasks/s", figure)]);
        assert_eq!(cells(&rounds([200.0, 900.0, 300.0]), &rounds([100.0, 200.0, 150.0])), ["300", "2.00"]);
        assert_eq!(cells(&rounds([10.0, 40.0, 50.0]), &rounds([5.0, 10.0, 25.0])), ["40.0", "2.00"]);
    }
}
