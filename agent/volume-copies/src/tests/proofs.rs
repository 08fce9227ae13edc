//! A proof in parts reads every byte, lets pulls come between, and leads to the repair of damage.

use std::fs;
use std::time::Duration;

use super::picture::*;
use crate::{CopyError, ProofCursor};

#[test]
fn a_proof_goes_on_after_a_pull_and_finds_damage_ahead_of_it() {
    let site = Site::new();
    for name in ["a", "b", "c"] {
        fs::write(site.live.join(name), name).unwrap();
    }
    let (mut copy, mut cursor) = (site.pulled("copy", 1), ProofCursor::default());
    assert!(!copy.verify_part(&mut cursor, Duration::ZERO, &idle()).unwrap());
    fs::remove_file(site.live.join("a")).unwrap();
    let (source, wanted) = site.sealed(2);
    copy.pull(&source, Some(&wanted), &idle()).unwrap();
    let ends = [(); 3].map(|()| copy.verify_part(&mut cursor, Duration::ZERO, &idle()).unwrap());
    assert_eq!(ends, [false, false, true]);
    assert!(copy.status().proven_at_ms.is_some());

    for _ in 0..2 {
        let ends = [(); 3].map(|()| copy.prove_part(&mut None, Duration::ZERO, &idle()).unwrap());
        assert_eq!(ends, [false, false, true], "a restart before each part");
    }

    assert!(!copy.verify_part(&mut cursor, Duration::ZERO, &idle()).unwrap());
    fs::write(copy.files().join("c"), "x").unwrap();
    let found = copy.verify_part(&mut cursor, Duration::MAX, &idle());
    assert!(matches!(found, Err(CopyError::Damaged(_))), "{found:?}");
    assert_eq!((copy.status().whole, copy.status().proven_at_ms), (None, None));
    copy.stage(&source, &wanted, &idle()).unwrap();
    assert!(copy.verify_part(&mut cursor, Duration::MAX, &idle()).unwrap());
    assert_same(&site.live, &copy.files(), "after the repair");
}
