//! gRPC probes: creates the call of `grpc.health.v1.Health/Check`, and evaluates the reply.
//!
//! One small call on a new connection needs neither flow control nor the reply's headers, so a few frames of HTTP/2 (RFC 9113) suffice.

use std::net::SocketAddr;

use crate::http_probe::HttpReply;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The frame that acknowledges the settings, with which each server begins.
pub const SETTINGS_ACK: [u8; 9] = [0, 0, 0, SETTINGS, 1, 0, 0, 0, 0];

fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes()
}

/// Creates all bytes of the call.
pub fn request(address: SocketAddr, service: &str) -> Vec<u8> {
    let mut headers = Vec::new();
    for (name, value) in [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", "/grpc.health.v1.Health/Check"),
        (":authority", address.to_string().as_str()),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ] {
        // A literal field whose texts are shorter than 127 bytes (RFC 7541, 6.2.2).
        headers.push(0);
        for text in [name.as_bytes(), value.as_bytes()] {
            headers.push(length(text)[3]);
            headers.extend_from_slice(text);
        }
    }
    // Field 1 of the message, with its length in groups of seven bits.
    let (mut message, mut size) = (vec![0x0a_u8], service.len());
    while size >= 0x80 {
        message.push(size.to_le_bytes()[0] | 0x80);
        size >>= 7;
    }
    message.push(size.to_le_bytes()[0]);
    message.extend_from_slice(service.as_bytes());
    let body = [&[0][..], &length(&message)[..], &message[..]].concat();
    [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(SETTINGS, 0, &[]),
        frame(HEADERS, END_HEADERS, &headers),
        frame(DATA, END_STREAM, &body),
    ]
    .concat()
}

fn frame(kind: u8, flags: u8, content: &[u8]) -> Vec<u8> {
    let head = [kind, flags, 0, 0, 0, u8::from(kind != SETTINGS)];
    [&length(content)[1..], &head[..], content].concat()
}

/// Evaluates the bytes that the server has sent so far.
pub fn read_reply(mut bytes: &[u8]) -> HttpReply {
    const PADDED: u8 = 8;
    let refused = |why: &str| HttpReply::Refused(why.to_owned().into());
    if bytes.get(3).is_some_and(|kind| *kind != SETTINGS) {
        return refused("the answer is not HTTP/2 without TLS");
    }
    let mut body: Vec<u8> = Vec::new();
    while let Some((head, rest)) = bytes.split_at_checked(9) {
        let size = head[..3]
            .iter()
            .fold(0, |size, byte| size * 256 + usize::from(*byte));
        let Some((content, rest)) = rest.split_at_checked(size) else {
            break;
        };
        let (kind, flags) = (head[3], head[4]);
        if kind == DATA {
            body.extend_from_slice(match content.split_first() {
                Some((padding, data)) if flags & PADDED != 0 => {
                    &data[..data.len().saturating_sub(usize::from(*padding))]
                }
                Some(_) | None => content,
            });
        }
        if kind == RESET || (matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0) {
            // After its head, the message has field 1 with the status.
            return match body.get(5..) {
                Some([0x08, 1, ..]) => HttpReply::Accepted,
                Some(_) => refused("the status is not SERVING"),
                None => {
                    refused("the call failed: check that the server has grpc.health.v1 and knows the service")
                }
            };
        }
        bytes = rest;
    }
    HttpReply::Incomplete
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_ends_with_the_name_of_its_service() {
        let call = request(([10, 0, 0, 2], 80).into(), "db");
        assert!(call.ends_with(b"\0\0\x09\0\x01\0\0\0\x01\0\0\0\0\x04\x0a\x02db"));
    }

    #[test]
    fn only_a_whole_reply_with_serving_is_a_success() {
        for (body, is_accepted) in [
            (vec![0, 0, 0, 0, 2, 8, 1], true),
            (vec![0, 0, 0, 0, 2, 8, 2], false),
            (vec![0; 5], false),
            (vec![], false),
        ] {
            let reply = [
                SETTINGS_ACK.to_vec(),
                frame(DATA, 0, &body),
                frame(HEADERS, END_STREAM, b"x"),
            ]
            .concat();
            for end in 0..=reply.len() {
                assert_eq!(
                    read_reply(&reply[..end]) == HttpReply::Incomplete,
                    end < reply.len()
                );
            }
            assert_eq!(read_reply(&reply) == HttpReply::Accepted, is_accepted);
        }
        assert!(matches!(read_reply(b"HTTP/1.1 400"), HttpReply::Refused(_)));
    }
}
