//! The requests to the kernel. An argument is one page, laid out as in `linux/btrfs.h`.

use std::os::fd::BorrowedFd;

use rustix::io::Result;
use rustix::ioctl::{NoArg, Opcode, Updater, ioctl, opcode};

/// `btrfs_ioctl_vol_args` or `btrfs_ioctl_search_args`.
pub(crate) type Argument = [u8; 4096];

const GROUP: u8 = 0x94;
const SNAP_CREATE: Opcode = opcode::write::<Argument>(GROUP, 1);
const SUBVOL_CREATE: Opcode = opcode::write::<Argument>(GROUP, 14);
const SNAP_DESTROY: Opcode = opcode::write::<Argument>(GROUP, 15);
const TREE_SEARCH: Opcode = opcode::read_write::<Argument>(GROUP, 17);

pub(crate) const CREATE_SNAPSHOT: Request = request::<SNAP_CREATE>;
pub(crate) const CREATE_SUBVOLUME: Request = request::<SUBVOL_CREATE>;
pub(crate) const DESTROY_SUBVOLUME: Request = request::<SNAP_DESTROY>;
pub(crate) const SEARCH_TREE: Request = request::<TREE_SEARCH>;

pub(crate) type Request = fn(BorrowedFd<'_>, &mut Argument) -> Result<()>;

fn request<const OPCODE: Opcode>(file: BorrowedFd<'_>, argument: &mut Argument) -> Result<()> {
    // SAFETY: With each of the four opcodes above, the kernel reads and writes only the 4096 bytes of `argument`. They hold no pointer,
    // and the kernel copies them, so they need no alignment.
    unsafe { ioctl(file, Updater::<OPCODE, Argument>::new(argument)) }
}

pub(crate) fn sync(file: BorrowedFd<'_>) -> Result<()> {
    const SYNC: Opcode = opcode::none(GROUP, 8);
    // SAFETY: This request has no argument, and touches no memory of the caller.
    unsafe { ioctl(file, NoArg::<SYNC>::new()) }
}
