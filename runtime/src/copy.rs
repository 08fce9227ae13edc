//! Opens the files of a container for a copy. The crate `tar-copy` packs and unpacks them.

mod mounted_view;
mod view;

pub use tar_copy::{
    CopyError, CopyOptions, FileOwner, OpenSource, Outcome, RootFolder, Shape, local, unpack,
};
pub use view::owner_in;
