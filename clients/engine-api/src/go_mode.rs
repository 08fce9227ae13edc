//! The type and permissions of a file in the bits of Go, which differ from those of stat(2).

const FOLDER: u32 = 1 << 31;
const LINK: u32 = 1 << 27;
const DEVICE: u32 = 1 << 26;
const PIPE: u32 = 1 << 25;
const SOCKET: u32 = 1 << 24;
const CHARACTER_DEVICE: u32 = 1 << 21;
const KINDS: u32 = FOLDER | LINK | DEVICE | PIPE | SOCKET | CHARACTER_DEVICE;
/// Bits for special permissions: in stat(2), and in Go.
const SPECIAL: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// Converts the bits of stat(2).
pub(crate) fn from_unix(mode: u32) -> u32 {
    let kind = match mode & 0o170_000 {
        0o040_000 => FOLDER,
        0o120_000 => LINK,
        0o060_000 => DEVICE,
        0o020_000 => DEVICE | CHARACTER_DEVICE,
        0o010_000 => PIPE,
        0o140_000 => SOCKET,
        _ => 0,
    };
    let special = SPECIAL.iter().filter(|(unix, _)| mode & unix != 0);
    kind | special.map(|(_, go)| go).sum::<u32>() | (mode & 0o777)
}

/// Returns the permissions as in stat(2), without the type.
pub(crate) fn permissions(mode: u32) -> u32 {
    let special = SPECIAL.iter().filter(|(_, go)| mode & go != 0);
    special.map(|(unix, _)| unix).sum::<u32>() | (mode & 0o777)
}

pub(crate) fn is_folder(mode: u32) -> bool {
    mode & KINDS == FOLDER
}

pub(crate) fn is_link(mode: u32) -> bool {
    mode & KINDS == LINK
}

pub(crate) fn is_file(mode: u32) -> bool {
    mode & KINDS == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_have_the_bits_of_go() {
        for (mode, expected) in [
            (0o100_644, 0o644),
            (0o040_755, 0x8000_0000 | 0o755),
            (0o041_777, 0x8010_0000 | 0o777),
            (0o120_777, 0x0800_0000 | 0o777),
            (0o104_755, 0x0080_0000 | 0o755),
            (0o102_755, 0x0040_0000 | 0o755),
            (0o020_666, 0x0420_0000 | 0o666),
            (0o060_660, 0x0400_0000 | 0o660),
            (0o010_600, 0x0200_0000 | 0o600),
            (0o140_755, 0x0100_0000 | 0o755),
        ] {
            assert_eq!(from_unix(mode), expected, "{mode:o}");
            assert_eq!(permissions(expected), mode & 0o7777, "{mode:o}");
        }
    }
}
