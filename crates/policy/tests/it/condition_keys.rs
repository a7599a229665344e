//! The table of condition keys and the page that documents the table.

use conclave_policy::{ActionScope, CONCLAVE_ACTIONS, ConditionKey, KMS_ACTIONS};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/condition-keys.md");
const HEADER: &str = "| Key | Type | Actions | Value |\n|---|---|---|---|\n";

fn name(key: &ConditionKey) -> String {
    format!("{key}{}", key.parameter().map_or("", |_| "NAME"))
}

fn row(key: &ConditionKey) -> String {
    let definition = key.definition();
    let actions = match definition.actions {
        ActionScope::All => "all".to_owned(),
        ActionScope::OnKey => "all on a key".to_owned(),
        ActionScope::OnKeyAndCreate => "all on a key, CreateKey".to_owned(),
        ActionScope::Only(lists) => lists.concat().join(", ").replace("kms:", ""),
    };
    let list = if definition.multivalued { " list" } else { "" };
    format!(
        "| `{}` | {}{list} | {actions} | {} |\n",
        name(key),
        definition.value_type,
        definition.description
    )
}

#[test]
fn the_page_ends_with_the_table() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let mut rows: Vec<_> = ConditionKey::ALL.iter().map(row).collect();
    rows.sort_by_key(|row| row.to_lowercase());
    let expected = [page.split_once(HEADER).unwrap().0, HEADER, &rows.concat()].concat();
    if std::env::var_os("CONCLAVE_UPDATE_DOCS").is_some() {
        return std::fs::write(PAGE, expected).unwrap();
    }
    assert!(page == expected, "{PAGE} is out of date; run this test with CONCLAVE_UPDATE_DOCS=1");
}

#[test]
fn every_name_is_parsed_in_any_case() {
    for key in ConditionKey::ALL {
        let parsed = ConditionKey::parse(&name(key).to_uppercase()).unwrap();
        assert_eq!(parsed.to_string(), name(key).replace("NAME", "name"));
    }
}

#[test]
fn the_table_names_only_known_actions() {
    for key in ConditionKey::ALL {
        let ActionScope::Only(lists) = key.definition().actions else { continue };
        for action in lists.concat() {
            assert!(
                KMS_ACTIONS.contains(&action) || CONCLAVE_ACTIONS.contains(&action),
                "{action}"
            );
        }
    }
}
