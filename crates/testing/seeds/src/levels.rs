//! Chooses the feature level of each seed.

use std::collections::BTreeMap;

use conclave_proto::Feature;
use parking_lot::Mutex;

/// The highest feature level of each release, from 0.2 on. A cluster stays at one of them until its
/// operators finalize the next upgrade.
const RELEASED_LEVELS: [u32; 4] = [1, 7, 14, 25];
/// The seeds below this one have the newest level, because searches count through their cases with them.
const FIRST_DRAWN_SEED: u64 = 1_000;
/// One of this many seeds has an older level.
const SEEDS_PER_OLDER_LEVEL: u64 = 4;

/// The feature levels of one search: the newest, and those of the releases that have its subject.
/// Threads can share it.
pub struct Levels {
    older: Vec<u32>,
    draws: Mutex<Draws>,
}

#[derive(Default)]
struct Draws {
    /// The number of seeds at each level.
    counts: BTreeMap<u32, u64>,
    last_seed: Option<u64>,
}

impl Levels {
    /// For a subject that every release has.
    pub fn all() -> Self {
        Self::at_least(1)
    }

    /// For a subject that needs `feature`.
    pub fn having(feature: Feature) -> Self {
        Self::at_least(feature.level())
    }

    fn at_least(level_min: u32) -> Self {
        let older =
            RELEASED_LEVELS.into_iter().filter(|it| (level_min..Feature::LEVEL_MAX).contains(it));
        Self { older: older.collect(), draws: Mutex::default() }
    }

    /// Each level, the newest first.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        [Feature::LEVEL_MAX].into_iter().chain(self.older.iter().rev().copied())
    }

    /// The level of `seed`, which is mostly the newest. It depends on nothing but the seed.
    pub fn draw(&self, seed: u64) -> u32 {
        let level = self.level_of(seed);
        let mut draws = self.draws.lock();
        *draws.counts.entry(level).or_default() += 1;
        draws.last_seed = Some(seed);
        level
    }

    /// One seed for each older level, to add to the fixed seeds of a search.
    pub fn older_seeds(&self) -> impl Iterator<Item = u64> {
        let first_at = |level: &u32| (FIRST_DRAWN_SEED..).find(|it| self.level_of(*it) == *level);
        self.older.iter().filter_map(first_at)
    }

    fn level_of(&self, seed: u64) -> u32 {
        let mixed = mix(seed);
        if seed < FIRST_DRAWN_SEED
            || self.older.is_empty()
            || !mixed.is_multiple_of(SEEDS_PER_OLDER_LEVEL)
        {
            return Feature::LEVEL_MAX;
        }
        self.older[(mixed / SEEDS_PER_OLDER_LEVEL % self.older.len() as u64) as usize]
    }

    fn summary(&self) -> Option<String> {
        let draws = self.draws.lock();
        let seed = draws.last_seed?;
        let counts = draws.counts.iter().rev().map(|(level, count)| format!("{count} at {level}"));
        Some(format!(
            "seeds by feature level: {}; the last, {seed}, was at {}",
            Vec::from_iter(counts).join(", "),
            self.level_of(seed)
        ))
    }
}

/// Prints the levels that were drawn, also after a failure.
impl Drop for Levels {
    #[expect(clippy::print_stdout, reason = "the output of a test")]
    fn drop(&mut self) {
        if let Some(summary) = self.summary() {
            println!("{summary}");
        }
    }
}

/// The output function of SplitMix64. Searches take other choices from a seed's low bits, and each
/// of those must meet every level.
fn mix(seed: u64) -> u64 {
    let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const NEWEST: u32 = Feature::LEVEL_MAX;

    #[test]
    fn the_levels_are_those_of_the_table_of_versions() {
        let page = include_str!("../../../../docs/compatibility.md");
        let (_, section) = page.split_once("\n## Versions\n").unwrap();
        let rows = section.lines().take_while(|line| !line.starts_with("## "));
        let last_cells = rows.filter_map(|row| row.strip_suffix('|')?.rsplit('|').next());
        let mut listed: BTreeSet<u32> =
            last_cells.filter_map(|cell| cell.trim().parse().ok()).collect();
        listed.insert(NEWEST);
        assert_eq!(BTreeSet::from_iter(Levels::all().iter()), listed, "update RELEASED_LEVELS");
    }

    #[test]
    fn most_seeds_have_the_newest_level_and_each_remainder_meets_every_level() {
        let levels = Levels::having(Feature::KeyJournal);
        assert!((0..FIRST_DRAWN_SEED).all(|seed| levels.draw(seed) == NEWEST));
        for remainder in 0..8 {
            let seeds = (FIRST_DRAWN_SEED + remainder..).step_by(8).take(200);
            let drawn = Vec::from_iter(seeds.map(|seed| levels.draw(seed)));
            assert!(drawn.iter().filter(|level| **level == NEWEST).count() > 120);
            assert!(levels.iter().all(|level| drawn.contains(&level)));
            assert!(drawn.iter().all(|level| Feature::KeyJournal.is_in(*level)));
        }
    }

    #[test]
    fn the_older_seeds_draw_each_older_level_and_the_summary_counts_them() {
        let levels = Levels { older: vec![7, 14], draws: Mutex::default() };
        assert_eq!(levels.summary(), None);
        let drawn = levels.older_seeds().chain([4, 5]).map(|seed| levels.draw(seed));
        assert_eq!(Vec::from_iter(drawn), [7, 14, NEWEST, NEWEST]);
        let counts = format!("2 at {NEWEST}, 1 at 14, 1 at 7");
        let expected = format!("seeds by feature level: {counts}; the last, 5, was at {NEWEST}");
        assert_eq!(levels.summary(), Some(expected));
    }
}
