//! Lays out tables of plain text.

/// The side of its column at which a cell stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers. The first column names its row, and stays at the left.
    Right,
}

/// A line for each row, with two spaces between columns. A cell of more than `max_width` characters widens only its row.
pub fn align_columns(rows: &[Vec<String>], align: Align, max_width: usize) -> Vec<String> {
    let widest = |column: usize| rows.iter().filter_map(|row| Some(row.get(column)?.chars().count())).max();
    let widths: Vec<_> = (0..).map_while(widest).map(|width| width.min(max_width)).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).enumerate().map(|(column, (cell, width))| match align {
            Align::Right if column > 0 => format!("{cell:>width$}"),
            _ => format!("{cell:<width$}"),
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(rows: &[&[&str]], align: Align, max_width: usize) -> Vec<String> {
        let rows: Vec<Vec<_>> =
            rows.iter().map(|row| row.iter().map(|cell| (*cell).to_owned()).collect()).collect();
        align_columns(&rows, align, max_width)
    }

    #[test]
    fn columns_fit_their_widest_cell() {
        let rows: [&[&str]; 3] = [&["name", "n"], &["é", "100"], &["x"]];
        assert_eq!(lines(&rows, Align::Left, usize::MAX), ["name  n", "é     100", "x"]);
        assert_eq!(lines(&rows, Align::Right, usize::MAX), ["name    n", "é     100", "x"]);
        assert_eq!(lines(&rows, Align::Left, 2), ["name  n", "é   100", "x"]);
    }
}
