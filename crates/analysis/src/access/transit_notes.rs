//! What the rights on one version of a transit key say about the other versions.

use conclave_kms::AliasName;
use conclave_proto::Feature;

/// A note for each transit key of which the key with these `aliases` is a version.
pub(super) fn transit_notes(feature_level: u32, aliases: &[String]) -> Vec<String> {
    let obeys_latest = Feature::TransitVersions.is_in(feature_level);
    let needed_level = Feature::TransitVersions.level();
    let mut notes = Vec::new();
    for name in aliases.iter().filter_map(|alias| AliasName::transit_name_in(alias)) {
        let is_latest = aliases.iter().any(|alias| alias == name.as_str());
        notes.push(match (obeys_latest, is_latest) {
            (true, true) => format!(
                "Nobody can use an older version of this transit key, {name}/-vN, in a way that is not listed here."
            ),
            (true, false) => format!(
                "The key is a version of the transit key {name}. A use also needs the same right on {name}, which must be enabled; ask there too."
            ),
            (false, _) => format!(
                "Each version of the transit key, {name}/-vN, has its own policy and state; ask for each. From feature level {needed_level} on, all versions obey {name}."
            ),
        });
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_says_what_holds_at_the_level() {
        let note = |level, aliases: &[&str]| {
            let aliases: Vec<_> = aliases.iter().map(|alias| (*alias).to_owned()).collect();
            transit_notes(level, &aliases).concat()
        };
        let latest = ["alias/t/app", "alias/t/app/-v2"];
        assert!(
            note(Feature::TransitVersions.level(), &latest).contains("Nobody can use an older")
        );
        assert!(
            note(Feature::TransitVersions.level(), &latest[1..])
                .contains("same right on alias/t/app,")
        );
        assert!(note(Feature::TransitVersions.level() - 1, &latest).contains("its own policy"));
        assert_eq!(note(Feature::TransitVersions.level(), &["alias/t/app", "alias/t/-vault"]), "");
    }
}
