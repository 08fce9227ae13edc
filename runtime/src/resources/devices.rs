//! Decides which device files a container may use: the default list of Docker, and devices that are mounted into the
//! container.
//!
//! The root user of a container may create device files (`MKNOD`), so the cgroup decides which of them can be
//! opened.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::config::{MountConfig, MountSource};

/// Maximum number of files that the runtime inspects below a mounted folder of /dev. /dev of a large host has a few
/// thousand files.
const ENTRIES_MAX: usize = 10_000;
/// Maximum depth of subfolders in which the runtime looks for device files. /dev/bus/usb/001 is three levels below
/// /dev.
const DEPTH_MAX: usize = 4;

/// Creating a device file, as the kernel numbers the kinds of access (linux/bpf.h).
const MAKE: u8 = 1;
/// All kinds of access with their letters: read, write, make.
const LETTERS: [(char, u8); 3] = [('r', 2), ('w', 4), ('m', MAKE)];
const ALL: u8 = 7;

/// A rule that allows a container to access device files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DeviceRule {
    /// Whether the rule is for block devices. Otherwise it is for character devices.
    pub(crate) block: bool,
    /// Major number of the allowed devices; `None` allows all.
    pub(crate) major: Option<u32>,
    /// Minor number of the allowed devices; `None` allows all.
    pub(crate) minor: Option<u32>,
    /// The allowed kinds of access, as a sum of the numbers in [`LETTERS`]. Files of old versions do not have it.
    #[serde(default)]
    pub(crate) access: u8,
}

impl DeviceRule {
    const fn character(major: u32, minor: Option<u32>) -> Self {
        Self {
            block: false,
            major: Some(major),
            minor,
            access: ALL,
        }
    }

    /// Formats the rule for `devices.allow` (cgroup v1).
    pub(crate) fn line(self) -> String {
        let number = |n: Option<u32>| n.map_or("*".to_owned(), |n| n.to_string());
        let access = LETTERS.iter().filter(|(_, bit)| self.access & bit != 0);
        format!(
            "{} {}:{} {}",
            if self.block { 'b' } else { 'c' },
            number(self.major),
            number(self.minor),
            access.map(|(letter, _)| letter).collect::<String>()
        )
    }

    /// Reads a rule such as `c 189:* rmw`. The type `a` means both types of devices, so it needs two rules.
    ///
    /// # Errors
    /// A sentence that names the rule.
    pub(crate) fn parse(text: &str) -> Result<Vec<Self>, String> {
        let number = |text: &str| match text {
            "*" => Some(None),
            _ if text.bytes().all(|b| b.is_ascii_digit()) => text.parse().ok().map(Some),
            _ => None,
        };
        let found = (|| {
            let mut words = text.split(' ');
            let (kind, numbers, access) = (words.next()?, words.next()?, words.next()?);
            let (major, minor) = numbers.split_once(':')?;
            let (major, minor, access) = (number(major)?, number(minor)?, access_of(access)?);
            let types: &[bool] = match kind {
                "a" => &[false, true],
                "b" => &[true],
                "c" => &[false],
                _ => return None,
            };
            let rule = |block: &bool| Self {
                block: *block,
                major,
                minor,
                access,
            };
            words.next().is_none().then(|| types.iter().map(rule).collect())
        })();
        found.ok_or_else(|| format!("\"{text}\" is not a rule for devices: write it as c 189:* rmw"))
    }
}

/// Reads kinds of access such as `rw`. `None` if a letter is unknown or occurs twice, or if there is none.
pub(crate) fn access_of(text: &str) -> Option<u8> {
    let mut access = 0;
    for letter in text.chars() {
        let (_, bit) = LETTERS.iter().find(|(known, _)| *known == letter)?;
        if access & bit != 0 {
            return None;
        }
        access |= bit;
    }
    (access != 0).then_some(access)
}

/// Device files that every container may open, as in Docker: null, zero, full, random, urandom, tty, console, ptmx and
/// terminals. Other device files can be created, because tools that unpack archives do this, but not opened.
const DEFAULT: [DeviceRule; 11] = [
    DeviceRule {
        block: false,
        major: None,
        minor: None,
        access: MAKE,
    },
    DeviceRule {
        block: true,
        major: None,
        minor: None,
        access: MAKE,
    },
    DeviceRule::character(1, Some(3)),
    DeviceRule::character(1, Some(5)),
    DeviceRule::character(1, Some(7)),
    DeviceRule::character(1, Some(8)),
    DeviceRule::character(1, Some(9)),
    DeviceRule::character(5, Some(0)),
    DeviceRule::character(5, Some(1)),
    DeviceRule::character(5, Some(2)),
    DeviceRule::character(136, None),
];

/// Returns the device rules of a container with these mounts. A mounted device file is allowed. For a mounted folder
/// below /dev, all device types in it are allowed, so that a device that is plugged in later works as well.
pub(crate) fn rules(mounts: &[MountConfig]) -> Vec<DeviceRule> {
    let mut found = BTreeSet::new();
    for mount in mounts {
        let (MountSource::Bind { path, .. } | MountSource::Propagated { path, .. }) = &mount.source else {
            continue;
        };
        let Ok(meta) = fs::metadata(path) else { continue };
        if meta.is_dir() {
            if path.starts_with("/dev") && !path.starts_with("/dev/shm") {
                let mut left = ENTRIES_MAX;
                look_into(path, DEPTH_MAX, &mut left, &mut found);
            }
        } else if let Some(rule) = rule(&meta) {
            found.insert(rule);
        }
    }
    DEFAULT.into_iter().chain(found).collect()
}

/// Returns the rule that allows the container everything with a device file. `None` if the file is no device.
pub(crate) fn rule(meta: &fs::Metadata) -> Option<DeviceRule> {
    let kind = meta.file_type();
    let is_device = kind.is_block_device() || kind.is_char_device();
    is_device.then(|| DeviceRule {
        block: kind.is_block_device(),
        major: Some(rustix::fs::major(meta.rdev())),
        minor: Some(rustix::fs::minor(meta.rdev())),
        access: ALL,
    })
}

fn look_into(folder: &Path, depth: usize, left: &mut usize, found: &mut BTreeSet<DeviceRule>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if *left == 0 {
            return;
        }
        *left -= 1;
        let Ok(meta) = entry.metadata() else { continue };
        if meta.is_dir() && depth > 0 {
            look_into(&entry.path(), depth - 1, left, found);
        }
        found.extend(rule(&meta).map(|rule| DeviceRule { minor: None, ..rule }));
    }
}

/// Returns the values that allow only these devices in a folder of cgroup v1.
pub(crate) fn values(folder: &Path, rules: &[DeviceRule]) -> Vec<(PathBuf, String)> {
    let allowed = rules
        .iter()
        .map(|rule| (folder.join("devices.allow"), rule.line()));
    [(folder.join("devices.deny"), "a".to_owned())]
        .into_iter()
        .chain(allowed)
        .collect()
}

/// Encodes an eBPF instruction (linux/bpf.h).
const fn instruction(code: u8, into: u8, from: u8, offset: i16, value: i32) -> u64 {
    let ([a, b], [c, d, e, f]) = (offset.to_ne_bytes(), value.to_ne_bytes());
    u64::from_ne_bytes([code, into | from << 4, a, b, c, d, e, f])
}

/// Creates the eBPF program that enforces the device rules on cgroup v2. The program returns 1 to allow an access, and
/// 0 to refuse it.
pub(crate) fn program(rules: &[DeviceRule]) -> Vec<u64> {
    // Registers for the values from the kernel (struct bpf_cgroup_dev_ctx): type and access in one word, major,
    // minor.
    const KIND: u8 = 2;
    const ACCESS: u8 = 3;
    const MAJOR: u8 = 4;
    const MINOR: u8 = 5;
    /// Register for calculations.
    const REST: u8 = 0;
    const JUMP_IF_NOT_EQUAL: u8 = 0x55;
    let number = |n: u32| i32::try_from(n).unwrap_or(-1);
    let load = |into: u8, offset: i16| instruction(0x61, into, 1, offset, 0);
    // A failed comparison jumps to the end of its rule. The distance is set when the rule is complete.
    let differs = |register: u8, value: i32| instruction(JUMP_IF_NOT_EQUAL, register, 0, 0, value);
    let mut all = vec![
        load(KIND, 0),
        instruction(0xbf, ACCESS, KIND, 0, 0),
        instruction(0x57, KIND, 0, 0, 0xffff),
        instruction(0x77, ACCESS, 0, 0, 16),
        load(MAJOR, 4),
        load(MINOR, 8),
    ];
    for rule in rules {
        let mut one = vec![differs(KIND, if rule.block { 1 } else { 2 })];
        if rule.access != ALL {
            one.push(instruction(0xbf, REST, ACCESS, 0, 0));
            one.push(instruction(0x57, REST, 0, 0, i32::from(ALL & !rule.access)));
            one.push(differs(REST, 0));
        }
        one.extend(rule.major.map(|n| differs(MAJOR, number(n))));
        one.extend(rule.minor.map(|n| differs(MINOR, number(n))));
        one.extend([instruction(0xb7, 0, 0, 0, 1), instruction(0x95, 0, 0, 0, 0)]);
        let length = one.len();
        for (at, comparison) in one.iter_mut().enumerate() {
            let [code, registers, _, _, a, b, c, d] = comparison.to_ne_bytes();
            if code != JUMP_IF_NOT_EQUAL {
                continue;
            }
            let [low, high] = i16::try_from(length - at - 1).unwrap_or(0).to_ne_bytes();
            *comparison = u64::from_ne_bytes([code, registers, low, high, a, b, c, d]);
        }
        all.extend(one);
    }
    all.extend([instruction(0xb7, 0, 0, 0, 0), instruction(0x95, 0, 0, 0, 0)]);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the eBPF program in a small interpreter instead of the kernel.
    fn run(program: &[u64], block: bool, access: u64, major: u64, minor: u64) -> u64 {
        let context = [access << 16 | if block { 1 } else { 2 }, major, minor];
        let (mut at, mut registers) = (0usize, [0u64; 11]);
        loop {
            let [code, both, low, high, a, b, c, d] = program[at].to_ne_bytes();
            let (into, from) = (usize::from(both & 15), usize::from(both >> 4));
            let offset = i16::from_ne_bytes([low, high]);
            let value = i32::from_ne_bytes([a, b, c, d]) as u64;
            at += 1;
            match code {
                0x61 => registers[into] = context[usize::try_from(offset / 4).unwrap()],
                0xbf => registers[into] = registers[from],
                0xb7 => registers[into] = value,
                0x57 => registers[into] &= value,
                0x77 => registers[into] >>= value,
                0x55 if registers[into] != value => at += usize::try_from(offset).unwrap(),
                0x55 => {}
                0x95 => return registers[0],
                other => panic!("code {other:#x}"),
            }
        }
    }

    #[test]
    fn a_container_opens_only_its_own_devices() {
        let bind = |path: &str| MountConfig {
            target: "/x".into(),
            source: MountSource::Bind {
                path: path.into(),
                recursive: false,
            },
            read_only: false,
        };
        let (make, read, write) = (1, 2, 4);
        let plain = program(&rules(&[bind("/"), bind("/proc/version")]));
        let log = DeviceRule::character(1, Some(11));
        let given = program(&[&DEFAULT[..], &[log]].concat());
        let folder = program(&rules(&[bind("/dev")]));
        for (name, program, block, access, major, minor, want) in [
            ("null is read and written", &plain, false, read | write, 1, 3, 1),
            ("a terminal", &plain, false, read, 136, 7, 1),
            ("a disk is made", &plain, true, make, 8, 0, 1),
            ("and not read", &plain, true, read, 8, 0, 0),
            ("nor made to be read", &plain, true, make | read, 8, 0, 0),
            ("nor is the host's memory", &plain, false, read, 1, 1, 0),
            ("what is bound can be read", &given, false, read, 1, 11, 1),
            ("and that alone", &given, false, read, 1, 1, 0),
            (
                "a folder of devices opens their kinds",
                &folder,
                false,
                read,
                1,
                1,
                1,
            ),
        ] {
            assert_eq!(run(program, block, access, major, minor), want, "{name}");
        }
    }

    /// This test needs cgroup v2, which can be mounted in addition to v1. So the test runs on every kernel.
    #[test]
    fn the_kernel_applies_the_program() {
        use crate::sys::bpf;
        use std::os::fd::AsFd;
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let dir = tempfile::tempdir().expect("a folder");
        let flags = rustix::mount::MountFlags::empty();
        rustix::mount::mount("none", dir.path(), "cgroup2", flags, None).expect("this test needs cgroup v2");
        let group = dir.path().join(format!("devices-{}", std::process::id()));
        let try_it = || -> std::io::Result<String> {
            fs::create_dir(&group)?;
            let program = bpf::load(&program(&DEFAULT))?;
            bpf::attach(program.as_fd(), fs::File::open(&group)?.as_fd())?;
            let script = "echo $$ > $0/cgroup.procs; true < /dev/null && echo null; mknod $1 c 1 1 && echo made; true < $1 || echo refused";
            let output = std::process::Command::new("sh")
                .args(["-c", script])
                .args([
                    &group,
                    &std::env::temp_dir().join(format!("memory-{}", std::process::id())),
                ])
                .output()?;
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let result = try_it();
        let _ = fs::remove_file(std::env::temp_dir().join(format!("memory-{}", std::process::id())));
        let _ = fs::remove_dir(&group);
        rustix::mount::unmount(dir.path(), rustix::mount::UnmountFlags::DETACH).expect("unmounted");
        assert_eq!(
            result.expect("the kernel takes the program"),
            "null\nmade\nrefused\n"
        );
    }

    #[test]
    fn a_rule_allows_only_some_kinds_of_access() {
        let (make, read, write) = (1, 2, 4);
        let rules = |text: &str| DeviceRule::parse(text).unwrap();
        let read_only = program(&rules("b 8:* r"));
        for (access, want) in [(read, 1), (write, 0), (read | write, 0), (make, 0)] {
            assert_eq!(run(&read_only, true, access, 8, 1), want, "access {access}");
        }
        let lines = |text: &str| -> Vec<String> { rules(text).into_iter().map(DeviceRule::line).collect() };
        assert_eq!(lines("c 189:* rmw"), ["c 189:* rwm"]);
        assert_eq!(lines("a *:* m"), ["c *:* m", "b *:* m"]);
        for bad in [
            "",
            "c 1:3",
            "d 1:3 r",
            "c 1 r",
            "c 1:3 x",
            "c 1:3 rr",
            "c 1:3 r r",
            "c +1:3 r",
            "c 1:-3 r",
            "c 1:3 ",
        ] {
            assert!(DeviceRule::parse(bad).unwrap_err().contains(bad), "{bad}");
        }
    }

    #[test]
    fn rules_are_written_as_the_kernel_reads_them() {
        let lines: Vec<String> = rules(&[]).into_iter().map(DeviceRule::line).collect();
        assert_eq!(lines[..3], ["c *:* m", "b *:* m", "c 1:3 rwm"]);
        assert_eq!(lines[10], "c 136:* rwm");
    }
}
