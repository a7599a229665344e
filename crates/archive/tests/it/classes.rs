//! Names as tools leave them.

use std::time::SystemTime;

use conclave_archive::keep::find_goal;
use conclave_archive::listing::{Class, Form, StoredObject};

#[test]
fn each_name_and_form_has_one_class() {
    for (name, form, expected) in [
        ("a.gz", Form::File, Class::Ours),
        ("a.gz", Form::Cold, Class::Cold),
        ("a.gz", Form::Link, Class::Linked),
        ("a.gz", Form::Hidden, Class::Hidden),
        ("a", Form::File, Class::Unpacked),
        ("a.gz.zst", Form::File, Class::Unpacked),
        ("._a.gz", Form::File, Class::Harmless),
        (".DS_Store", Form::File, Class::Harmless),
        ("a.gz.17.partial", Form::File, Class::Harmless),
        ("a (1).gz", Form::File, Class::Foreign),
        ("a (1).gz", Form::Link, Class::Foreign),
        ("a (1).gz", Form::Hidden, Class::Harmless),
    ] {
        let object =
            StoredObject { path: format!("f/{name}"), changed: SystemTime::UNIX_EPOCH, form };
        assert_eq!(object.classify(|path| path.ends_with("a.gz")), expected, "{object:?}");
    }
}

#[test]
fn a_full_window_loses_its_oldest_tenth_and_never_its_newest_segment() {
    let segments = |count| Vec::from_iter((0..count).map(|number| (number * 7, 10)));
    assert_eq!(find_goal(&segments(100), 1_000), 0);
    assert_eq!(find_goal(&segments(101), 1_000), 11 * 7);
    assert_eq!(find_goal(&segments(300), 1_000), 210 * 7);
    assert_eq!(find_goal(&segments(3), 5), 2 * 7);
}
