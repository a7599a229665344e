//! File system helpers, the MAC key of the disk, and the reserve of disk space.

mod files;
mod mac;
mod reserve;

pub use self::files::FileError;
pub use self::reserve::{ReserveState, ReserveStatus, remove_reserve};

pub(crate) use self::files::{
    OnFile, REMEDY, create_dir, create_file, is_out_of_space, is_transient, no_follow, open_file,
    replace_file, sync_dir,
};
pub(crate) use self::mac::{
    DiskMac, MacTag, TAG_BYTES, boundaries_mac, log_mac, outline_mac, partial_snapshot_mac,
    peer_positions_mac, snapshot_mac,
};
pub(crate) use self::reserve::{FREE_BYTES_MIN, Reserve, free_bytes};
