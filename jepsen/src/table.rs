//! Tables in documents that this program fills.

use std::fmt::Write as _;

/// A table between two comments. Its rows begin with a name of their own.
pub struct Table {
    /// The comment before it.
    pub begin: &'static str,
    /// The one behind it.
    pub end: &'static str,
    /// Titles of the columns.
    pub columns: &'static [&'static str],
}

impl Table {
    /// The table with its rows.
    pub fn of<'a>(&self, rows: impl Iterator<Item = &'a str>) -> String {
        let mut table = format!("| {} |\n|{}\n", self.columns.join(" | "), "---|".repeat(self.columns.len()));
        for row in rows {
            // Writing to a String cannot fail.
            let _ = writeln!(table, "{row}");
        }
        table
    }

    /// Puts rows into the table of a text, in the place of those of the same
    /// names; all come in the given order. `None` without such a table.
    pub fn fill(&self, text: &str, names: &[&str], rows: &[(&str, String)]) -> Option<String> {
        let (before, rest) = text.split_once(self.begin)?;
        let (table, after) = rest.split_once(self.end)?;
        let row = |name: &&str| {
            let old = table.lines().find(|line| line.starts_with(&format!("| `{name}` |")));
            rows.iter().find(|(of, _)| of == name).map(|(_, row)| row.as_str()).or(old)
        };
        let filled = self.of(names.iter().filter_map(row));
        Some(format!("{before}{}\n\n{filled}\n{}{after}", self.begin, self.end))
    }

    /// Does that to a file.
    ///
    /// # Errors
    /// When it cannot be read or written, or has no such table.
    pub fn write(
        &self,
        path: &std::path::Path,
        names: &[&str],
        rows: &[(&str, String)],
    ) -> crate::failure::Harness<()> {
        // Another process may be filling other rows.
        let turn = std::fs::File::open(path)?;
        turn.lock()?;
        let text = std::fs::read_to_string(path)?;
        let filled = self.fill(&text, names, rows).ok_or_else(|| format!("{} has no such table", path.display()))?;
        Ok(std::fs::write(path, filled)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_keeps_what_was_not_done_again() {
        let table = Table { begin: "<!-- x -->", end: "<!-- end -->", columns: &["name", "outcome"] };
        let row = |name: &'static str, what: &str| (name, format!("| `{name}` | {what} |"));
        let names = ["one", "two", "three"];
        let text = "a\n<!-- x -->\n<!-- end -->\nz\n";
        let first = table.fill(text, &names, &[row("three", "good"), row("one", "bad")]).unwrap();
        let second = table.fill(&first, &names, &[row("one", "good")]).unwrap();
        assert!(second.starts_with("a\n") && second.ends_with("\nz\n"));
        assert!(second.contains("|---|---|\n| `one` | good |\n| `three` | good |\n"), "{second}");
        assert_eq!(table.fill(&second, &names, &[]).unwrap(), second);
        assert_eq!(table.fill("no table", &names, &[]), None);
    }
}
