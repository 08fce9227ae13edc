//! The search for the parts of a life that its difference needs.

use std::collections::VecDeque;

/// Lists the groups of parts that one round tries to remove.
type Round<L, P> = fn(&L) -> Vec<Vec<P>>;

/// Each try runs both systems, so it removes many parts at once, and halves a group that is needed.
/// `without` returns nothing for a life that is not worth a try.
pub(crate) fn in_rounds<L: Clone, P: Clone>(
    mut life: L,
    rounds: &[Round<L, P>],
    without: impl Fn(&L, &[P]) -> Option<L>,
    mut tries: usize,
    mut still_differs: impl FnMut(&L) -> bool,
) -> L {
    for parts in rounds {
        let (whole, mut removed) = (life.clone(), Vec::new());
        let mut groups = VecDeque::from(parts(&whole));
        groups.retain(|group| !group.is_empty());
        while let Some(mut group) = groups.pop_front().filter(|_| tries > 0) {
            let Some(smaller) = without(&whole, &[&removed[..], &group].concat()) else {
                continue;
            };
            tries -= 1;
            if still_differs(&smaller) {
                life = smaller;
                removed.extend(group);
            } else if group.len() > 1 {
                let second = group.split_off(group.len() / 2);
                groups.extend([group, second]);
            }
        }
    }
    life
}

/// All steps but the last. The first is a group of its own, because most differences need it.
pub(crate) fn earlier_steps<P>(count: usize, part: fn(usize) -> P) -> Vec<Vec<P>> {
    let last = count.saturating_sub(1);
    vec![
        (1..last).map(part).collect(),
        (0..last.min(1)).map(part).collect(),
    ]
}
