//! Finds the files of one kind in a folder tree of bounded size.

use std::fs;
use std::path::{Path, PathBuf};

use conclave_platform::files::FileId;

use crate::error::InputError;

/// Counts the files of all kinds, and the subfolders.
const FOLDER_ENTRIES_MAX: usize = 100_000;
const FOLDER_DEPTH_MAX: usize = 32;

/// The result of [`find_files`].
#[derive(Debug, Default)]
pub struct FoundFiles {
    /// Sorted.
    pub files: Vec<PathBuf>,
    /// A sentence for each skipped entry that a person may have meant to be read. Sorted.
    pub warnings: Vec<String>,
}

/// The files with an extension in a folder and its subfolders. Follows links, and skips hidden
/// names.
///
/// # Errors
/// If a folder cannot be listed, links form a loop, or the tree exceeds a limit.
pub fn find_files(dir: &Path, extension: &str) -> Result<FoundFiles, InputError> {
    let found = FoundFiles::default();
    let mut search = Search { root: dir, extension, ancestors: Vec::new(), entries: 0, found };
    search.visit_folder(dir)?;
    search.found.files.sort();
    search.found.warnings.sort();
    Ok(search.found)
}

struct Search<'a> {
    root: &'a Path,
    extension: &'a str,
    /// The directories above the current entry.
    ancestors: Vec<FileId>,
    entries: usize,
    found: FoundFiles,
}

impl Search<'_> {
    fn visit_folder(&mut self, dir: &Path) -> Result<(), InputError> {
        let id = FileId::of(dir).map_err(InputError::io(dir))?;
        if self.ancestors.contains(&id) {
            return Err(InputError::LinkLoop { path: dir.to_owned() });
        }
        self.check(self.ancestors.len(), FOLDER_DEPTH_MAX, "levels of subdirectories")?;
        self.ancestors.push(id);
        for entry in fs::read_dir(dir).map_err(InputError::io(dir))? {
            self.entries += 1;
            self.check(self.entries, FOLDER_ENTRIES_MAX, "files and subdirectories")?;
            self.visit_entry(&entry.map_err(InputError::io(dir))?)?;
        }
        self.ancestors.pop();
        Ok(())
    }

    fn visit_entry(&mut self, entry: &fs::DirEntry) -> Result<(), InputError> {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') {
            return Ok(());
        }
        let suffix = format!(".{}", self.extension);
        let file_type = match entry.file_type() {
            Ok(link) if link.is_symlink() => fs::metadata(&path).map(|found| found.file_type()),
            other => other,
        };
        let reason = match (file_type, name.ends_with(&suffix)) {
            (Ok(found), _) if found.is_dir() => return self.visit_folder(&path),
            (Ok(found), true) if found.is_file() => {
                self.found.files.push(path);
                return Ok(());
            }
            (Ok(_), true) => return Err(InputError::NotRegular { path }),
            (Err(source), true) => return Err(InputError::Io { path, source }),
            (Err(error), false) => format!("the link cannot be followed: {error}"),
            // Windows ignores the case, and Notepad adds `.txt`.
            (Ok(_), false) if name.to_lowercase().trim_end_matches(".txt").ends_with(&suffix) => {
                format!("the name does not end in {suffix}")
            }
            (Ok(_), false) => return Ok(()),
        };
        self.found.warnings.push(format!("{} is not read, because {reason}", path.display()));
        Ok(())
    }

    fn check(
        &self,
        count: usize,
        count_max: usize,
        counted: &'static str,
    ) -> Result<(), InputError> {
        if count > count_max {
            let path = self.root.to_owned();
            return Err(InputError::FolderTooLarge { path, count_max, counted });
        }
        Ok(())
    }
}
