//! Parts of paths.

use std::path::Path;

/// The directory that contains `path`, which is `.` for a bare name.
pub fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
