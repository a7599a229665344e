//! The search of a folder ends, and names what the search leaves out.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use conclave_input::find_files;

fn refusal(dir: &Path) -> String {
    find_files(dir, "toml").unwrap_err().to_string()
}

#[test]
fn links_are_followed_and_near_misses_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    fs::create_dir(at("..data")).unwrap();
    for name in ["..data/a.toml", "b.toml", "C.TOML", "d.toml.txt", "notes.txt", "b.toml.bak"] {
        fs::write(at(name), "").unwrap();
    }
    symlink("..data", at("team")).unwrap();
    symlink("gone", at("moved")).unwrap();
    let found = find_files(dir.path(), "toml").unwrap();
    assert_eq!(found.files, [at("b.toml"), at("team/a.toml")]);
    assert_eq!(found.warnings.len(), 3, "{:?}", found.warnings);
    for (warning, name) in found.warnings.iter().zip(["C.TOML", "d.toml.txt", "moved"]) {
        assert!(warning.contains(&format!("{name} is not read")), "{warning}");
    }

    for (name, target, cause) in [
        ("loop", ".", "loop is a link to a directory that contains the link"),
        ("zero.toml", "/dev/zero", "zero.toml is a device"),
        ("gone.toml", "gone", "gone.toml: No such file"),
    ] {
        symlink(target, at(name)).unwrap();
        assert!(refusal(dir.path()).contains(cause), "{}", refusal(dir.path()));
        fs::remove_file(at(name)).unwrap();
    }
}

#[test]
fn a_deep_tree_and_a_wide_tree_are_refused() {
    let deep = tempfile::tempdir().unwrap();
    fs::create_dir_all(deep.path().join("a/".repeat(33))).unwrap();
    assert!(refusal(deep.path()).contains("more than 32 levels"));

    // 400 links to a folder with 400 files, and no loop.
    let wide = tempfile::tempdir().unwrap();
    fs::create_dir(wide.path().join("files")).unwrap();
    for number in 0..400 {
        fs::write(wide.path().join(format!("files/{number}")), "").unwrap();
        symlink("files", wide.path().join(number.to_string())).unwrap();
    }
    assert!(refusal(wide.path()).contains("more than 100000 files"));
}
