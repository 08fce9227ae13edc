//! The messages between a receiver and a source. Each request has one answer, and the source remembers nothing between them.

use causes::AnyError;
use prost::Message;

use crate::blocks::{Hash, UNKNOWN, ZERO};
use crate::error::{Result, invalid};

/// Maximum bytes of a request or an answer, both as it is sent and unpacked.
pub const MESSAGE_MAX: usize = 1 << 20;
/// Maximum bytes of data in an answer. The rest is for the numbers of blocks.
pub(crate) const PAYLOAD_MAX: usize = MESSAGE_MAX - (64 << 10);
/// Maximum number of segments or ranges in a request.
pub(crate) const PARTS_MAX: usize = 512;
/// Maximum number of pages in an answer.
pub(crate) const PAGES_PER_ANSWER: usize = 16 << 10;

/// Carries requests to [`crate::CopySource::answer`], and its answers back.
pub trait SourceLink: Sync {
    /// Sends one request and waits for its answer, for a limited time. Up to eight threads call this at once.
    ///
    /// # Errors
    /// The cause, for people.
    fn call(&self, request: Vec<u8>) -> Result<Vec<u8>, AnyError>;
}

/// Asks for entries if it has `ranges`, for blocks if it has `segments`, and otherwise for the list of pages.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SourceRequest {
    /// The checksum of the manifest that the receiver works with; empty: any.
    #[prost(string, tag = "1")]
    pub checksum: String,
    #[prost(uint64, tag = "2")]
    pub first_page: u64,
    #[prost(message, repeated, tag = "3")]
    pub ranges: Vec<EntriesRange>,
    #[prost(message, repeated, tag = "4")]
    pub segments: Vec<SegmentRequest>,
    /// Selects the bytes of a hash that make its hint, and the key for the hints of pages.
    #[prost(uint32, tag = "5")]
    pub salt: u32,
    /// Whether the answer only lists the differing blocks, without their data.
    #[prost(bool, tag = "6")]
    pub is_listing: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct EntriesRange {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(uint32, tag = "2")]
    pub length: u32,
}

/// Asks for the blocks of a segment that differ from those of the receiver. It names no path, so it reaches only what was scanned.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SegmentRequest {
    /// The position of the file in the manifest.
    #[prost(uint64, tag = "1")]
    pub entry: u64,
    #[prost(uint64, tag = "2")]
    pub segment: u64,
    #[prost(uint32, tag = "3")]
    pub first_block: u32,
    /// The [`hint`] of each block of the receiver; missing ones are 0.
    #[prost(fixed32, repeated, tag = "4")]
    pub hints: Vec<u32>,
    /// The blocks, in order, whose four pages have a hint in `page_hints`.
    #[prost(uint32, repeated, tag = "5")]
    pub hinted_blocks: Vec<u32>,
    #[prost(fixed32, repeated, tag = "6")]
    pub page_hints: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SourceAnswer {
    /// If it is not the checksum of the request, the rest is empty.
    #[prost(string, tag = "1")]
    pub checksum: String,
    #[prost(uint64, tag = "2")]
    pub page_count: u64,
    #[prost(message, repeated, tag = "3")]
    pub pages: Vec<PageSummary>,
    #[prost(bytes, tag = "4")]
    pub entries: Vec<u8>,
    /// One for each of the first segments of the request.
    #[prost(message, repeated, tag = "5")]
    pub deltas: Vec<SegmentDelta>,
    /// The block at which the last delta was cut off; 0: it is complete.
    #[prost(uint32, tag = "6")]
    pub next_block: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PageSummary {
    #[prost(bytes, tag = "1")]
    pub hash: Vec<u8>,
    #[prost(uint32, tag = "2")]
    pub length: u32,
}

/// The changed blocks of a segment, in order.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SegmentDelta {
    #[prost(uint32, repeated, tag = "1")]
    pub blocks: Vec<u32>,
    #[prost(bytes, tag = "2")]
    pub data: Vec<u8>,
    /// The blocks that have become zeros.
    #[prost(uint32, repeated, tag = "3")]
    pub zero_blocks: Vec<u32>,
    /// The pages of the segment that `data` has as zeros, because the receiver has them.
    #[prost(uint32, repeated, tag = "4")]
    pub known_pages: Vec<u32>,
}

/// The hint that equals no block.
pub(crate) const NO_HINT: u32 = u32::MAX;
/// The hint that equals every block.
pub(crate) const EQUAL_HINT: u32 = 1;

/// Four bytes of a hash. If two blocks have the same by chance, the hash of the segment shows it, and the next pull has another salt.
pub(crate) fn hint(hash: &Hash, salt: u32) -> u32 {
    if *hash == ZERO {
        0
    } else if *hash == UNKNOWN {
        NO_HINT
    } else {
        u32::from_le_bytes(hash.as_chunks().0[salt as usize % 8]).max(EQUAL_HINT + 1)
    }
}

pub(crate) fn pack(message: &impl Message) -> Vec<u8> {
    // The processor limits a first copy, and higher levels save little of a database.
    zstd::bulk::compress(&message.encode_to_vec(), 1)
        .expect("the level is valid, and the buffer has the worst size")
}

pub(crate) fn unpack<M: Message + Default>(packed: &[u8]) -> Result<M> {
    let plain = (packed.len() <= MESSAGE_MAX).then(|| zstd::bulk::decompress(packed, MESSAGE_MAX));
    match plain
        .and_then(Result::ok)
        .map(|plain| M::decode(plain.as_slice()))
    {
        Some(Ok(message)) => Ok(message),
        _ => invalid("a message that is too large or not readable"),
    }
}
