//! Detects and decompresses the archives that `ADD` unpacks. The content of a file decides whether it is an archive,
//! not its name.

use std::fs::File;
use std::io::{self, Read};

use crate::layer::compress;

/// Size of the first header of a tar archive in bytes.
const BLOCK: usize = 512;

/// Decompresses an archive. Its first bytes tell the format.
pub(crate) fn open(file: File) -> io::Result<Box<dyn Read>> {
    compress::open_archive(io::BufReader::with_capacity(64 << 10, file))
}

/// Whether a file is a tar archive, compressed or not.
pub(crate) fn is_tar(file: File) -> bool {
    let mut header = [0u8; BLOCK];
    let read = open(file).and_then(|mut plain| plain.read_exact(&mut header));
    // The checksum is the sum of all bytes. Its own field counts as spaces.
    let sum: u32 = header
        .iter()
        .enumerate()
        .map(|(i, b)| {
            if (148..156).contains(&i) {
                32
            } else {
                u32::from(*b)
            }
        })
        .sum();
    let header = tar::Header::from_byte_slice(&header);
    read.is_ok() && header.cksum().is_ok_and(|wanted| wanted == sum) && sum > 256
}
