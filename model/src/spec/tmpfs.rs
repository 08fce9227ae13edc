//! File systems in memory (tmpfs) of containers, and the text form of their options.

use crate::{Bytes, InvalidValue};

/// A file system in memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, model_derive::Spec)]
pub struct TmpfsMount {
    /// Maximum size of the file system; absent: only the memory limit of the container applies.
    #[spec(visible, wire = size_bytes)]
    pub size: Option<Bytes>,
    /// Permission bits of the root folder of the file system; absent: 1777 (octal).
    #[spec(visible, diff = optional_octal)]
    pub mode: Option<u32>,
    /// User id of the root folder's owner.
    #[spec(visible)]
    pub uid: u32,
    /// Group id of the root folder.
    #[spec(visible)]
    pub gid: u32,
    /// Whether programs in the file system can be executed.
    #[spec(visible)]
    pub exec: bool,
}

impl TmpfsMount {
    /// Parses options such as `size=64m,mode=1777,uid=1000,exec`, and tells whether the file system is read-only. Of two
    /// options that contradict each other, the last one applies.
    ///
    /// # Errors
    /// One sentence about the option that is wrong or not supported.
    pub fn parse(options: &str) -> Result<(Self, bool), InvalidValue> {
        let (mut mount, mut read_only) = (Self::default(), false);
        for option in options.split(',').map(str::trim) {
            let id = |value: &str| {
                let number = value.parse::<u32>();
                number.map_err(|_| format!("{option:.80} needs the number of a user or group"))
            };
            match option.split_once('=').unwrap_or((option, "")) {
                ("ro", "") => read_only = true,
                ("rw", "") => read_only = false,
                ("exec", "") => mount.exec = true,
                ("noexec", "") => mount.exec = false,
                // Every file system in memory has these.
                ("" | "nosuid" | "nodev" | "relatime", "") => {}
                ("size", value) => {
                    let size = value.parse::<Bytes>().map_err(|e| e.to_string())?;
                    mount.size = Some(size).filter(|size| size.0 > 0);
                }
                ("mode", value) => {
                    let bits = u32::from_str_radix(value, 8).ok().filter(|bits| *bits <= 0o7777);
                    let bits =
                        bits.ok_or_else(|| format!("{option:.80} is not an octal mode such as 1777"))?;
                    mount.mode = Some(bits);
                }
                ("uid", value) => mount.uid = id(value)?,
                ("gid", value) => mount.gid = id(value)?,
                _ => {
                    return Err(InvalidValue(format!(
                        "the option {option:.80} is not supported: use size=BYTES, mode=OCTAL, uid=NUMBER, gid=NUMBER, exec or ro"
                    )));
                }
            }
        }
        Ok((mount, read_only))
    }

    /// Whether the mount has another owner than root, or allows programs to run.
    pub fn has_owner_or_exec(&self) -> bool {
        self.exec || self.uid != 0 || self.gid != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed_or_refused() {
        let none = TmpfsMount::default;
        for (text, mount, read_only) in [
            ("", none(), false),
            (
                "rw,noexec,nosuid,size=65536k",
                TmpfsMount {
                    size: Some(Bytes(64 << 20)),
                    ..none()
                },
                false,
            ),
            (
                "ro,mode=0755,size=0",
                TmpfsMount {
                    mode: Some(0o755),
                    ..none()
                },
                true,
            ),
            (
                "uid=1000, gid=50,noexec,exec,ro,rw",
                TmpfsMount {
                    uid: 1000,
                    gid: 50,
                    exec: true,
                    ..none()
                },
                false,
            ),
        ] {
            assert_eq!(TmpfsMount::parse(text), Ok((mount, read_only)), "{text}");
        }
        for (text, why) in [
            ("suid", "the option suid is not supported"),
            ("exec=1", "the option exec=1 is not supported"),
            ("uid=app", "uid=app needs the number"),
            ("size=half", "is not a size"),
            ("mode=9", "is not an octal mode"),
            ("mode=17777", "is not an octal mode"),
        ] {
            let error = TmpfsMount::parse(text).expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
