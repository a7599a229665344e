
/// Chooses the mutant of this process. scripts/mutation appends this module to its copy of a crate.
pub(crate) mod mutation {
    use std::io::Write;
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicBool, Ordering};

    static ACTIVE: LazyLock<usize> =
        LazyLock::new(|| std::env::var("MUTANT").map_or(0, |number| number.parse().unwrap()));
    static REACHED: [AtomicBool; 4096] = [const { AtomicBool::new(false) }; 4096];

    /// The number of the active mutant, or 0. Notes the first call of each function.
    pub(crate) fn active(function: usize) -> usize {
        if *ACTIVE == 0 && !REACHED[function].swap(true, Ordering::Relaxed) {
            if let Ok(path) = std::env::var("REACHED_FUNCTIONS") {
                let mut file = std::fs::File::options().append(true).open(path).unwrap();
                file.write_all(format!("{function}\n").as_bytes()).unwrap();
            }
        }
        *ACTIVE
    }
}
