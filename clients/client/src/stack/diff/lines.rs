//! The lines in which two versions of a config differ.

/// Maximum number of lines that are shown for one config.
pub(super) const LINES_MAX: usize = 20;
/// Maximum number of pairs of lines that are compared. Beyond it, all lines between the equal beginning and the equal
/// end count as changed.
const PAIRS_MAX: usize = 1 << 20;

/// Returns the first [`LINES_MAX`] lines that differ, each after `-` or `+` and its number, and then how many more
/// differ. Data that is no text has no lines.
pub(super) fn changes(old: &[u8], new: &[u8]) -> Vec<String> {
    let (Some(old), Some(new)) = (lines(old), lines(new)) else {
        return Vec::new();
    };
    let same = |(a, b): &(&&str, &&str)| a == b;
    let start = old.iter().zip(&new).take_while(same).count();
    let (old, new) = (&old[start..], &new[start..]);
    let end = old.iter().rev().zip(new.iter().rev()).take_while(same).count();
    let all = edits(&old[..old.len() - end], &new[..new.len() - end]);
    let line = |(sign, at, text): &(char, usize, &str)| match text.strip_suffix('\n') {
        Some(text) => format!("{sign}{}: {text}", start + at + 1),
        None => format!("{sign}{}: {text} (no line end)", start + at + 1),
    };
    let more = (all.len() > LINES_MAX).then(|| format!("and {} more", all.len() - LINES_MAX));
    all.iter().take(LINES_MAX).map(line).chain(more).collect()
}

fn lines(data: &[u8]) -> Option<Vec<&str>> {
    let text = str::from_utf8(data).ok().filter(|text| !text.contains('\0'))?;
    Some(text.split_inclusive('\n').collect())
}

/// The removed and the added lines around a longest common subsequence: the sign, the position and the text of each.
fn edits<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, usize, &'a str)> {
    // `common[i][j]` is the number of common lines of `old[i..]` and `new[j..]`.
    let mut common = Vec::new();
    if old.len().saturating_mul(new.len()) <= PAIRS_MAX {
        common = vec![vec![0_u32; new.len() + 1]; old.len() + 1];
        for i in (0..old.len()).rev() {
            for j in (0..new.len()).rev() {
                common[i][j] = if old[i] == new[j] {
                    common[i + 1][j + 1] + 1
                } else {
                    common[i + 1][j].max(common[i][j + 1])
                };
            }
        }
    }
    let rest = |i: usize, j: usize| common.get(i).map_or(0, |row| row[j]);
    let (mut i, mut j, mut all) = (0, 0, Vec::new());
    while i < old.len() || j < new.len() {
        if old.get(i) == new.get(j) {
            (i, j) = (i + 1, j + 1);
        } else if j == new.len() || (i < old.len() && rest(i + 1, j) >= rest(i, j + 1)) {
            all.push(('-', i, old[i]));
            i += 1;
        } else {
            all.push(('+', j, new[j]));
            j += 1;
        }
    }
    all
}
