//! Rows and a seeded property for the reader of answers.

use super::BadAnswer::*;
use super::*;

const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

/// Feeds a reader with pieces, and then closes. Returns the body with its trailers, and whether the connection may be used again.
fn read(
    mut wire: &[u8],
    is_head_only: bool,
    mut piece: impl FnMut() -> usize,
) -> Result<(Vec<u8>, bool), BadAnswer> {
    let (mut reader, mut input, mut body) = (AnswerReader::default(), BytesMut::new(), Vec::new());
    reader.begin(is_head_only);
    let mut feed = |reader: &mut AnswerReader, input: &mut BytesMut| {
        if wire.is_empty() {
            return reader.close();
        }
        input.extend_from_slice(wire.split_off(..piece().min(wire.len())).unwrap());
        Ok(())
    };
    let mut run = || {
        while reader.head(&mut input, &mut HeaderMap::new())?.is_none() {
            feed(&mut reader, &mut input)?;
        }
        loop {
            match reader.frame(&mut input)? {
                Poll::Pending => feed(&mut reader, &mut input)?,
                Poll::Ready(None) => return Ok(()),
                Poll::Ready(Some(frame)) => match frame.into_data() {
                    Ok(data) => body.extend(data),
                    Err(frame) => body.extend(format!("{:?}", frame.trailers_ref().unwrap()).bytes()),
                },
            }
        }
    };
    run().inspect_err(|_| assert!(!reader.allows_reuse()))?;
    Ok((body, reader.allows_reuse() && input.is_empty() && wire.is_empty()))
}

/// `|` stands for a line end.
fn check(wire: &str, is_head_only: bool, wanted: Result<(&str, bool), BadAnswer>) {
    for piece in [1, 7, usize::MAX] {
        let found = read(wire.replace('|', "\r\n").as_bytes(), is_head_only, || piece);
        assert_eq!(
            found,
            wanted.map(|(body, is_kept)| (body.into(), is_kept)),
            "{wire:.200}"
        );
    }
}

#[test]
fn the_head_decides_where_the_body_ends_and_any_doubt_ends_the_connection() {
    for (wire, wanted) in [
        ("1 200 OK|Content-Length: 2||ab", Ok(("ab", true))),
        ("1 200\nempty:\ncontent-length: 2\n\nab", Ok(("ab", true))),
        ("1 200 OK|content-length: 3||ab", Err(Incomplete)),
        ("1 200 OK|content-length: 2, 2||ab", Ok(("ab", false))),
        (
            "1 200 OK|content-length: 1|content-length: 2, 2||ab",
            Err(Framing),
        ),
        ("1 200 OK|content-length: +2||ab", Err(Framing)),
        ("1 200 OK|content-length:||", Err(Framing)),
        ("1 200 OK|content-length: 18446744073709551615||", Err(Framing)),
        ("1 200 OK||ab", Ok(("ab", false))),
        (
            "1 200 OK|content-length: 0|connection: a, Close||",
            Ok(("", false)),
        ),
        ("0 200 OK|content-length: 0||", Ok(("", false))),
        (
            "0 200 OK|content-length: 0|connection: keep-alive||",
            Ok(("", true)),
        ),
        ("0 200 OK|transfer-encoding: chunked||0||", Err(Framing)),
        ("1 200 OK|transfer-encoding: gzip, chunked||0||", Err(Framing)),
        ("1 200 OK|transfer-encoding: chunked, identity||0||", Err(Framing)),
        (
            "1 200 OK|transfer-encoding: chunked, chunked||0||",
            Ok(("", false)),
        ),
        ("1 200 OK|transfer-encoding: identity||ab", Ok(("ab", false))),
        (
            "1 200 OK|content-length: 1|transfer-encoding: chunked||2|ab|0||",
            Ok(("ab", false)),
        ),
        (
            "1 100 Go||HTTP/1.1 103 Hints|link: a||HTTP/1.1 204 No||",
            Ok(("", true)),
        ),
        ("1 101 Switch||", Ok(("", false))),
        ("1 204 No|content-length: 2||", Ok(("", false))),
        ("1 304 Same|content-length: 2||", Ok(("", true))),
        ("1 099 Low||", Err(Head)),
        ("1 200 OK|a: \0||", Err(Head)),
        ("1 200 OK|a: b|", Err(Incomplete)),
        (&format!("1 200 OK|a: {}||", "b".repeat(MAX_BUFFER)), Err(Head)),
        (&format!("1 200 OK|{}: b||", "a".repeat(MAX_NAME + 1)), Err(Head)),
    ] {
        check(&format!("HTTP/1.{wire}"), false, wanted);
    }
    for wire in [
        CHUNKED,
        "HTTP/1.1 200 OK|content-length: 2||",
        "HTTP/1.1 200 OK||",
    ] {
        check(wire, true, Ok(("", true)));
    }
}

#[test]
fn chunks_must_have_their_strict_form() {
    let long = "a".repeat(MAX_CHUNK_TEXT);
    for (wire, wanted) in [
        ("01 ;x=y|a|A|0123456789|0||", Ok(("a0123456789", true))),
        ("1|a|0|Sum: 1||", Ok((r#"a{"sum": "1"}"#, true))),
        ("1|a|0|", Err(Incomplete)),
        ("1|ab|0||", Err(Chunk)),
        ("1\na|0||", Err(Chunk)),
        ("1|a\n0||", Err(Chunk)),
        ("1;\r|a|0||", Err(Chunk)),
        ("||", Err(Chunk)),
        (" 0||", Err(Chunk)),
        ("0x0||", Err(Chunk)),
        ("10000000000000000||", Err(Chunk)),
        ("0|a: b\n\nc: d||", Err(Chunk)),
        (&format!("0;{long}||"), Err(Chunk)),
        (&format!("0|a: {long}||"), Err(Chunk)),
    ] {
        check(&format!("{CHUNKED}{wire}"), false, wanted);
    }
}

#[test]
fn answers_read_alike_in_any_pieces_and_no_cut_answer_is_complete() {
    const BYTES: &[u8] = b"\r\n\r\n01aF;:, \t\0\xff";
    for seed in 0..3000_u64 {
        let mut state = seed;
        let mut below = |end: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(state >> 33).unwrap() % end
        };
        let mut body: Vec<u8> = (0..below(80)).map(|_| BYTES[below(BYTES.len())]).collect();
        let mut wire = b"HTTP/1.1 103 Hints\r\n\r\n".repeat(below(3));
        if below(3) == 0 {
            wire.extend(
                format!(
                    "HTTP/1.1 200 OK\r\na: b\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                )
                .bytes(),
            );
            wire.extend(&body);
        } else {
            wire.extend(CHUNKED.bytes());
            for chunk in body.chunks(1 + below(30)) {
                let line = format!("{:x}{}\r\n", chunk.len(), ";a".repeat(below(2)));
                wire.extend([line.as_bytes(), chunk, b"\r\n"].concat());
            }
            let trailers = below(2);
            wire.extend(format!("0\r\n{}\r\n", "a: b\r\n".repeat(trailers)).bytes());
            body.extend(br#"{"a": "b"}"#.repeat(trailers));
        }
        assert_eq!(
            read(&wire, false, || 1 + below(20)),
            Ok((body, true)),
            "seed {seed}"
        );
        let cut = &wire[..below(wire.len())];
        assert_eq!(read(cut, false, || 1 + below(20)), Err(Incomplete), "seed {seed}");
        for _ in 0..3 {
            let place = below(wire.len());
            wire[place] = BYTES[below(BYTES.len())];
            let whole = read(&wire, false, || usize::MAX).ok();
            assert_eq!(read(&wire, false, || 1 + below(20)).ok(), whole, "seed {seed}");
        }
    }
}
