//! The format in which Docker sends standard output and standard error in one stream.

use crate::http::request::Version;

/// The first version of the API with a content type for frames.
const MULTIPLEXED: Version = Version(1, 42);

/// The content type of output without frames, and of all output in old versions.
pub(crate) const RAW_TYPE: &str = "application/vnd.docker.raw-stream";

/// The origin of the data in a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Stdout,
    Stderr,
    /// An error of the daemon. Docker's clients print it and end the stream.
    Daemon,
}

/// Puts data into a frame: a header of 8 bytes with the source and the length, and then the data.
pub(crate) fn frame(source: Source, data: &[u8]) -> Vec<u8> {
    let length = u32::try_from(data.len()).expect("a message of the daemon has less than 4 GiB");
    let source = match source {
        Source::Stdout => 1,
        Source::Stderr => 2,
        Source::Daemon => 3,
    };
    let mut frame = Vec::with_capacity(8 + data.len());
    frame.extend([source, 0, 0, 0]);
    frame.extend(length.to_be_bytes());
    frame.extend(data);
    frame
}

/// The content type of output. `raw` output has no frames: that of a terminal, which has only one stream.
pub(crate) fn content_type(version: Version, raw: bool) -> &'static str {
    if raw || version < MULTIPLEXED {
        RAW_TYPE
    } else {
        "application/vnd.docker.multiplexed-stream"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_begins_with_its_source_and_length() {
        for (source, data, expected) in [
            (Source::Stdout, &b"hi"[..], &b"\x01\0\0\0\0\0\0\x02hi"[..]),
            (Source::Stderr, b"", b"\x02\0\0\0\0\0\0\0"),
            (Source::Daemon, b"!", b"\x03\0\0\0\0\0\0\x01!"),
        ] {
            assert_eq!(frame(source, data), expected);
        }
        assert_eq!(
            frame(Source::Stdout, &[b'x'; 66_000])[..8],
            [1, 0, 0, 0, 0, 1, 1, 208]
        );
    }

    #[test]
    fn new_clients_learn_from_the_content_type_whether_there_are_frames() {
        for (version, raw, expected) in [
            (Version(1, 42), false, "application/vnd.docker.multiplexed-stream"),
            (Version(1, 42), true, RAW_TYPE),
            (Version(1, 41), false, RAW_TYPE),
            (Version(1, 41), true, RAW_TYPE),
        ] {
            assert_eq!(content_type(version, raw), expected, "{version} {raw}");
        }
    }
}
