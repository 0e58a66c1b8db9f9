//! Lays out tables of text.

use kv_process::logging::escaped;

/// Blanks between two columns.
const GAP: &str = "  ";

/// Returns the lines of a table whose first row has the titles. While it is wider than `width`, the
/// columns with the titles in `optional` are left out, in that order, and a last line names them.
pub(crate) fn lines<const COLUMNS: usize>(
    rows: &[[String; COLUMNS]],
    optional: &[&str],
    width: Option<usize>,
) -> Vec<String> {
    // A cell may have the text of a node, which must not begin another line.
    let rows =
        Vec::from_iter(rows.iter().map(|row| row.each_ref().map(|cell| escaped(cell.as_bytes(), &[]))));
    let widest = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let mut columns: Vec<(usize, usize)> = (0..COLUMNS).map(|column| (column, widest(column))).collect();
    let mut hidden = Vec::new();
    for title in optional {
        let needed = columns.iter().map(|(_, width)| width + GAP.len()).sum::<usize>() - GAP.len();
        if width.is_some_and(|width| needed > width) {
            columns.retain(|(column, _)| rows[0][*column] != *title);
            hidden.push(*title);
        }
    }
    let line = |row: &[String; COLUMNS]| {
        let cells = columns.iter().map(|&(column, width)| format!("{:<width$}", row[column]));
        Vec::from_iter(cells).join(GAP).trim_end().to_owned()
    };
    let note = (!hidden.is_empty()).then(|| format!("(too narrow for: {})", hidden.join(", ")));
    rows.iter().map(line).chain(note).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_columns_are_left_out_until_the_table_fits() {
        let rows = [["id", "hash", "lag"], ["0", "abcdef", "12"]].map(|row| row.map(str::to_owned));
        let lines = |width| lines(&rows, &["hash", "lag"], width);
        assert_eq!(lines(None), ["id  hash    lag", "0   abcdef  12"]);
        assert_eq!(lines(Some(15)), lines(None));
        assert_eq!(lines(Some(14)), ["id  lag", "0   12", "(too narrow for: hash)"]);
    }
}
