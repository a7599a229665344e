//! What holds on every system. `scripts/platforms` also runs these tests for Windows.

#![expect(clippy::unwrap_used, reason = "tests")]

use std::fs::{self, File, TryLockError};
use std::io::{ErrorKind, Seek, SeekFrom, Write};
use std::path::Path;

use conclave_platform::files::{
    FileId, create_new, create_private_dirs, is_special, open_private_log, sync_content, sync_data,
    sync_file, sync_name,
};
use conclave_platform::locks::{open_lock_file, try_lock_file, try_lock_path};
use conclave_platform::permissions::{copy_access, read_access, require_creatable};
use conclave_platform::process::can_hide_typing;
use conclave_platform::{FileAccess, Shell, Visibility};

const PRIVATE: FileAccess = FileAccess {
    has_trusted_owner: true,
    is_writable_by_others: false,
    exposure: None,
    is_special: false,
};

fn access_of(path: &Path) -> FileAccess {
    read_access(&File::open(path).unwrap()).unwrap()
}

/// Creates a file that every user may read.
fn create_exposed(path: &Path) {
    create_new(path, Visibility::Public).unwrap();
    #[cfg(unix)]
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    #[cfg(windows)]
    std::process::Command::new("icacls").arg(path).args(["/grant", "*S-1-1-0:R"]).output().unwrap();
}

#[test]
fn a_private_file_is_private_and_replaces_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("Schlüssel 1");
    create_new(&path, Visibility::Private).unwrap().write_all(b"secret").unwrap();
    sync_content(&path).unwrap();
    sync_name(&path).unwrap();
    assert_eq!(access_of(&path), PRIVATE);
    for visibility in [Visibility::Private, Visibility::Public] {
        assert_eq!(create_new(&path, visibility).unwrap_err().kind(), ErrorKind::AlreadyExists);
    }
    assert_eq!(fs::read(&path).unwrap(), b"secret");
}

#[test]
fn a_sync_succeeds_only_where_data_can_be_durable() {
    let file = tempfile::tempfile().unwrap();
    sync_file(&file).unwrap();
    sync_data(&file).unwrap();
    #[cfg(unix)]
    {
        let (_reader, writer) = std::io::pipe().unwrap();
        let pipe = File::from(std::os::fd::OwnedFd::from(writer));
        sync_file(&pipe).unwrap_err();
        sync_data(&pipe).unwrap_err();
    }
}

#[test]
fn a_copy_of_the_access_is_as_open_as_its_model() {
    let dir = tempfile::tempdir().unwrap();
    let [exposed, private] = ["exposed", "private"].map(|name| dir.path().join(name));
    create_exposed(&exposed);
    create_new(&private, Visibility::Private).unwrap();
    assert!(access_of(&exposed).exposure.unwrap().to_string().starts_with("open to every user"));
    for model in [exposed, private] {
        let copy = model.with_extension("copy");
        copy_access(&model, &create_new(&copy, Visibility::Private).unwrap()).unwrap();
        assert_eq!(access_of(&copy), access_of(&model));
    }
}

#[test]
fn private_directories_can_be_deep_and_can_exist_already() {
    let dir = tempfile::tempdir().unwrap();
    let deep = (0..8).fold(dir.path().to_owned(), |path, _| path.join("d".repeat(40)));
    let file = deep.join("file");
    assert_eq!(require_creatable(&file).unwrap_err().kind(), ErrorKind::NotFound);
    create_private_dirs(&deep).unwrap();
    create_private_dirs(&deep).unwrap();
    require_creatable(&file).unwrap();
    create_new(&file, Visibility::Private).unwrap();
    assert_eq!(access_of(&file), PRIVATE);
    create_private_dirs(&file).unwrap_err();
    assert_eq!(FileId::of(&deep).unwrap(), FileId::of(&deep.join(".")).unwrap());
    assert_ne!(FileId::of(&deep).unwrap(), FileId::of(dir.path()).unwrap());
}

#[test]
fn a_lock_excludes_a_second_lock_until_it_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    fs::write(&key, "old").unwrap();
    for path in [&key, dir.path()] {
        let [first, second] = [(); 2].map(|()| open_lock_file(path).unwrap());
        try_lock_file(&first).unwrap();
        assert!(matches!(try_lock_file(&second), Err(TryLockError::WouldBlock)));
        drop(first);
        try_lock_file(&second).unwrap();
    }
}

#[test]
fn a_locked_file_can_be_replaced_and_then_has_one_current_lock() {
    let dir = tempfile::tempdir().unwrap();
    let [key, new] = ["key", "new"].map(|name| dir.path().join(name));
    fs::write(&key, "old").unwrap();
    fs::write(&new, "new").unwrap();
    let [first, late] = [(); 2].map(|()| open_lock_file(&key).unwrap());
    let lock = try_lock_path(first, &key).unwrap();
    assert_eq!(fs::read(&key).unwrap(), b"old");
    fs::rename(&new, &key).unwrap();
    drop(lock);
    let _lock = try_lock_path(open_lock_file(&key).unwrap(), &key).unwrap();
    assert!(matches!(try_lock_path(late, &key), Err(TryLockError::WouldBlock)));
    assert_eq!(key.with_extension("lock").exists(), cfg!(windows));
}

#[test]
#[cfg(target_os = "linux")]
fn a_file_that_refuses_an_exclusive_lock_is_locked_through_a_separate_file() {
    use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};

    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("client.key");
    fs::write(&key, "old").unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o400)).unwrap();
    // With `O_PATH`, the lock fails with the same error as on NFS.
    let lock_on_nfs = || {
        let file = File::options().read(true).custom_flags(libc::O_PATH).open(&key).unwrap();
        try_lock_path(file, &key)
    };
    let lock_directly = || try_lock_path(File::open(&key).unwrap(), &key);

    let lock = lock_on_nfs().unwrap();
    assert_eq!(access_of(&dir.path().join("client.key.lock")), PRIVATE);
    assert!(matches!(lock_on_nfs(), Err(TryLockError::WouldBlock)));
    assert!(matches!(lock_directly(), Err(TryLockError::WouldBlock)));
    drop(lock);
    let lock = lock_directly().unwrap();
    assert!(matches!(lock_on_nfs(), Err(TryLockError::WouldBlock)));
    drop(lock);
    lock_on_nfs().unwrap();
}

#[test]
fn others_can_read_a_locked_log_while_it_is_cut_and_continued() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    open_private_log(&path).unwrap().write_all(b"one\ntorn").unwrap();
    let mut log = open_private_log(&path).unwrap();
    try_lock_file(&log).unwrap();
    log.set_len(4).unwrap();
    log.seek(SeekFrom::End(0)).unwrap();
    log.write_all(b"two\n").unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"one\ntwo\n");
    assert_eq!(access_of(&path), PRIVATE);
}

#[test]
fn the_null_device_is_special() {
    let null = Path::new(if cfg!(windows) { "NUL" } else { "/dev/null" });
    assert!(is_special(null) && access_of(null).is_special);
    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(!is_special(file.path()) && !is_special(&file.path().with_extension("missing")));
}

#[test]
fn only_a_real_terminal_can_hide_typing() {
    let (pipe, _writer) = std::io::pipe().unwrap();
    assert!(!can_hide_typing(&pipe));
    let null = File::open(if cfg!(windows) { "NUL" } else { "/dev/null" }).unwrap();
    assert!(!can_hide_typing(&null));
    #[cfg(target_os = "linux")]
    assert!(can_hide_typing(&File::open("/dev/ptmx").unwrap()));
}

#[test]
fn no_quote_ends_the_value_of_a_variable() {
    let value = "O'Neil’s $x";
    assert_eq!(Shell::Posix.export_line("A", value), "export A='O'\\''Neil’s $x'\n");
    assert_eq!(Shell::PowerShell.export_line("A", value), "$env:A = 'O''Neil’’s $x'\n");
    assert_eq!(Shell::Posix.load_command(Path::new("/a b/env")), ". '/a b/env'");
}
