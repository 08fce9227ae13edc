//! A peer that lies changes nothing outside the replica, and never makes it whole.

use std::fs;
use std::os::unix::ffi::OsStrExt;

use causes::AnyError;

use super::picture::*;
use crate::entry::Entry;
use crate::manifest::encode_record;
use crate::wire::{EntriesRange, PageSummary, SegmentRequest, SourceAnswer, SourceRequest, pack, unpack};
use crate::{CopyError, CopySource, MESSAGE_MAX, SourceLink, WholeCopy};

/// Serves any bytes as its entries.
struct Forged(Vec<u8>);

impl SourceLink for Forged {
    fn call(&self, _: Vec<u8>) -> Result<Vec<u8>, AnyError> {
        let page = PageSummary {
            hash: Vec::new(),
            length: self.0.len().try_into().unwrap(),
        };
        let checksum = blake3::hash(&self.0).to_string();
        Ok(pack(&SourceAnswer {
            checksum,
            page_count: 1,
            pages: vec![page],
            entries: self.0.clone(),
            ..SourceAnswer::default()
        }))
    }
}

#[test]
fn a_forged_manifest_changes_nothing_outside() {
    let site = Site::new();
    fs::write(site.live.join("secret"), "x").unwrap();
    let outside = site.live.as_os_str().as_bytes();
    let entry = |path: &[u8], mode, target: &[u8]| Entry {
        path: path.into(),
        mode,
        target: target.into(),
        ..Entry::default()
    };
    let file = |path: &[u8]| entry(path, 0o100_644, b"");
    let (root, link) = (entry(b"", 0o40_755, b""), entry(b"link", 0o120_777, outside));
    let rows = [
        ("", vec![link.clone(), file(b"m")]),
        ("dots", vec![file(b"..")]),
        (
            "dots in a path",
            vec![entry(b"a", 0o40_755, b""), file(b"a/../../../live/new")],
        ),
        ("an absolute path", vec![file(&[outside, b"/new"].concat())]),
        ("a path through a link", vec![link.clone(), file(b"link/new")]),
        ("a name twice", vec![link.clone(), file(b"link")]),
        ("a second root", vec![entry(b"", 0o120_777, outside)]),
        ("the wrong order", vec![file(b"b"), file(b"a")]),
        ("a zero byte", vec![file(b"a\0b")]),
        ("an unknown type", vec![entry(b"a", 0o644, b"")]),
        (
            "a hard link with dots",
            vec![entry(b"a", 0, b"../../live/secret")],
        ),
        (
            "a hard link through a link",
            vec![link.clone(), entry(b"m", 0, b"link/secret")],
        ),
        (
            "data beyond the size",
            vec![Entry {
                size: 5,
                segments: vec![1; 40],
                ..file(b"a")
            }],
        ),
    ];
    let before = picture(&site.live);
    for (name, entries) in rows {
        let mut bytes = Vec::new();
        [root.clone()]
            .iter()
            .chain(&entries)
            .for_each(|entry| encode_record(entry, &mut bytes).unwrap());
        let wanted = WholeCopy {
            label: label(1),
            checksum: blake3::hash(&bytes).to_string(),
        };
        let mut replica = site.replica(&format!("copy {name}"));
        let result = replica.pull(&Forged(bytes), Some(&wanted), &idle());
        match name {
            "" => assert_eq!(result.is_ok(), is_root()),
            "a hard link through a link" => assert!(result.is_err() && !replica.files().join("m").exists()),
            _ => assert!(matches!(result, Err(CopyError::Invalid(_))), "{name}: {result:?}"),
        }
        assert_eq!(replica.status().whole.is_some(), result.is_ok(), "{name}");
        assert_eq!(picture(&site.live), before, "{name}");
    }
}

type Lie = fn(&mut SourceAnswer);

/// Changes the answers of a true source.
struct Liar(CopySource, Lie);

impl SourceLink for Liar {
    fn call(&self, request: Vec<u8>) -> Result<Vec<u8>, AnyError> {
        let mut answer = unpack(&self.0.call(request)?).unwrap();
        self.1(&mut answer);
        Ok(pack(&answer))
    }
}

#[test]
fn wrong_answers_leave_a_standby_as_it_was() {
    let rows: [(&str, Lie); 12] = [
        ("other pages", |a| {
            a.deltas.iter_mut().for_each(|delta| delta.known_pages.push(0))
        }),
        ("wrong hash", |a| {
            a.deltas.iter_mut().for_each(|delta| delta.data[0] ^= 1)
        }),
        ("more bytes", |a| {
            a.deltas.iter_mut().for_each(|delta| delta.data.push(0))
        }),
        ("other blocks", |a| {
            a.deltas.iter_mut().for_each(|delta| delta.blocks[2] = 300)
        }),
        ("other blocks", |a| {
            a.deltas.iter_mut().for_each(|delta| delta.data.truncate(5))
        }),
        ("other segments", |a| a.deltas.clear()),
        ("no progress", |a| a.next_block = 500),
        ("wrong checksum", |a| a.entries.reverse()),
        ("another part", |a| a.entries.push(0)),
        ("too large", |a| a.page_count = 0),
        ("too large", |a| {
            a.pages = vec![
                PageSummary {
                    hash: Vec::new(),
                    length: u32::MAX
                };
                5
            ]
        }),
        ("too large", |a| a.entries = vec![0; MESSAGE_MAX]),
    ];
    let site = Site::new();
    let mut replica = site.pulled("copy", 1);
    fs::write(site.live.join("a"), noise(1, 40_000)).unwrap();
    let (source, wanted) = site.sealed(2);
    for (text, lie) in rows {
        let error = replica
            .stage(&Liar(source.clone(), lie), &wanted, &idle())
            .unwrap_err();
        assert!(
            matches!(&error, CopyError::Invalid(what) if what.contains(text)),
            "{text}: {error}"
        );
        assert_eq!(replica.apply(&idle()).unwrap().label, label(1), "{text}");
    }
}

#[test]
fn a_source_sends_no_more_data_than_it_has_listed() {
    let site = Site::new();
    fs::write(site.live.join("a"), noise(1, MIB)).unwrap();
    let mut replica = site.pulled("copy", 1);
    write_at(&site.live.join("a"), 0, b"new");
    let (source, wanted) = site.sealed(2);
    let lie: Lie = |answer| {
        for delta in answer.deltas.iter_mut().filter(|delta| !delta.data.is_empty()) {
            delta.data.push(0);
        }
    };
    let error = replica.stage(&Liar(source, lie), &wanted, &idle()).unwrap_err();
    assert!(
        matches!(&error, CopyError::Invalid(what) if what.contains("more bytes")),
        "{error}"
    );
}

#[test]
fn a_source_refuses_requests_beyond_its_manifest() {
    let site = Site::new();
    fs::write(site.live.join("a"), "data").unwrap();
    let (source, _) = site.sealed(1);
    let segments = |entry, segment, count| {
        let segments = vec![
            SegmentRequest {
                entry,
                segment,
                ..SegmentRequest::default()
            };
            count
        ];
        pack(&SourceRequest {
            segments,
            ..SourceRequest::default()
        })
    };
    let range = |offset, length| {
        pack(&SourceRequest {
            ranges: vec![EntriesRange { offset, length }],
            ..SourceRequest::default()
        })
    };
    source.answer(&segments(1, 0, 512)).unwrap();
    for request in [
        segments(1, 0, 513),
        segments(0, 0, 1),
        segments(u64::MAX, 0, 1),
        segments(1, u64::MAX, 1),
        range(u64::MAX, 1),
        range(0, u32::MAX),
        b"no zstd".to_vec(),
    ] {
        assert!(matches!(source.answer(&request), Err(CopyError::Invalid(_))));
    }
}
