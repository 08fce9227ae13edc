//! Reads the results of a stack from `stack history` and from the console, and says which exit codes agree with them.

use std::io;

use serde_json::Value;

pub(super) const SUCCEEDED: &str = "succeeded";
pub(super) const FAILED: &str = "failed";
pub(super) const ROLLED_BACK: &str = "rolled back";
pub(super) const SUPERSEDED: &str = "superseded";

/// One row of `stack history`.
pub(super) struct HistoryRow {
    pub(super) revision: u64,
    pub(super) cause: String,
    pub(super) result: String,
}

/// Reads the output of `stack history --format json`, which has the oldest revision first.
pub(super) fn rows(output: &str) -> io::Result<Vec<HistoryRow>> {
    let row = |line: &str| {
        let row: Value = serde_json::from_str(line).map_err(io::Error::other)?;
        let text = |field: &str| row[field].as_str().unwrap_or_default().to_owned();
        Ok(HistoryRow {
            revision: row["Revision"].as_u64().unwrap_or_default(),
            cause: text("Cause"),
            result: text("Result"),
        })
    };
    output.lines().map(row).collect()
}

/// The result of a revision on the console's page of its stack.
pub(super) fn in_console(page: &str, revision: u64) -> Option<&str> {
    let (_, rest) = page.split_once(&format!("<tr id=\"r-{revision}\""))?;
    let row = rest.split("</tr>").next()?;
    // The result is the fifth column, and the first one has badges too.
    let (_, badge) = row.split("<td").nth(5)?.split_once("class=\"badge ")?;
    badge.split_once('>')?.1.split('<').next()
}

/// Whether a command that has waited may end with this code, if its revision has this result.
pub(super) fn agrees(code: i32, result: &str) -> bool {
    match result {
        SUCCEEDED => code == 0,
        // A failure that pauses a rollout has the code 3. The services of a failed revision may heal afterwards.
        FAILED | "recovered" => matches!(code, 1 | 3),
        ROLLED_BACK => code == 2,
        SUPERSEDED => code == 1,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_in_the_console_is_the_badge_of_its_own_row_and_column() {
        let row = |revision: u64, result: &str| {
            format!(
                r#"<tr id="r-{revision}"><td><span class="badge good">current</span></td><td></td><td></td><td>deploy</td><td class="wrap">{result}</td></tr>"#
            )
        };
        let page = row(12, "") + &row(1, r#"<span class="badge warn">rolled back</span> 3s"#);
        let found = [12, 1, 2].map(|revision| in_console(&page, revision));
        assert_eq!(found, [None, Some(ROLLED_BACK), None]);
    }
}
