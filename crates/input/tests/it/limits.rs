//! Endless inputs end in a refusal with the limit.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use conclave_input::{Input, InputError, Limit, read_bytes, read_pem, read_text};

const LIMIT: Limit = Limit::new("a test", 100_000).with_hint("cut it");

#[test]
fn an_endless_input_is_refused_with_its_limit() {
    let zero = Path::new("/dev/zero");
    let expected = "/dev/zero is larger than 100000 bytes, the limit for a test; cut it";
    assert_eq!(read_bytes(zero, LIMIT).unwrap_err().to_string(), expected);
    assert_eq!(read_text(zero, LIMIT).unwrap_err().to_string(), expected);
    assert!(read_pem(zero).unwrap_err().to_string().contains("1048576 bytes"));
    for byte in [0, b'a', b' ', b'\n', b'\r', 0xff] {
        let endless = || Input::from_reader(zero, io::repeat(byte));
        assert_eq!(endless().text(LIMIT).unwrap_err().to_string(), expected);
        let error = endless().lines(LIMIT).unwrap().next_line().unwrap_err().to_string();
        assert!(error.contains("than 100000 bytes"), "{error}");
    }
}

#[test]
fn the_size_of_a_file_decides_on_the_buffer_and_on_a_refusal() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let limit = Limit::new("a large test", 1 << 30);
    file.as_file().set_len(600_000).unwrap();
    let bytes = read_bytes(file.path(), limit).unwrap();
    assert_eq!((bytes.len(), bytes.capacity()), (600_000, 600_001));
    file.as_file().set_len((1 << 30) + 1).unwrap();
    assert!(matches!(read_bytes(file.path(), limit), Err(InputError::TooLarge { .. })));
}

#[test]
fn a_long_line_is_named_and_the_next_lines_follow() {
    let text = format!("a\n\n{}\nb", "x".repeat(LIMIT.bytes_max));
    let mut lines = Input::from_reader(Path::new("log"), text.as_bytes()).lines(LIMIT).unwrap();
    assert_eq!(lines.next_line().unwrap().unwrap(), b"a\n");
    assert!(matches!(lines.next_line(), Err(InputError::LineTooLong { line: 3, .. })));
    assert_eq!(lines.next_line().unwrap().unwrap(), b"b");
}

#[test]
fn a_secret_must_be_closed_to_other_users() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    assert!(Input::open_private(&path).err().unwrap().is_not_found());
    fs::write(&path, "secret").unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
    let error = Input::open_private(&path).err().unwrap().to_string();
    assert!(error.contains("mode 644") && error.contains("chmod 600"), "{error}");
    fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
    assert_eq!(*Input::open_private(&path).unwrap().text(LIMIT).unwrap(), "secret");
}
