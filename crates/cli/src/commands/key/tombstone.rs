//! Prints a *tombstone*, the record that remains of a destroyed key. Files keep copies of the key until
//! its *erasure*, whatever has become of the domain key that encrypted them.

use conclave_analysis::erasure::describe_outside;
use conclave_analysis::key_stores::StoreObject;
use conclave_client::Reply;
use conclave_proto::v1::GetKeyTombstoneResponse;
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    output::{line_list, with_meta},
    time::{now_secs, utc},
};

/// Takes the place of the date, if the nodes or their feature level are too old to give one.
pub(super) const NO_ERASURE_DATE: &str = "no date; the cluster erases keys only after an upgrade of all nodes and `conclave upgrade finalize`";

const OBJECTS_STAY: &str = "Conclave never destroys an object. If no other key needs it, destroying it in every HSM and HSM backup makes all copies of this key useless";

pub(super) fn show(app: &App, reply: &Reply<GetKeyTombstoneResponse>) -> Result<(), CliError> {
    let tombstone = &reply.value;
    let text = to_text(tombstone, now_secs());
    app.show(&with_meta(to_json(tombstone), reply), |out| write!(out, "{text}"))
}

/// Replaces the usual help of KEY, which offers an alias. A destroyed key has none.
pub(super) fn describe_key_argument(arg: clap::Arg) -> clap::Arg {
    if arg.is_positional() { arg.help("The key: an id or an ARN") } else { arg }
}

fn to_json(tombstone: &GetKeyTombstoneResponse) -> Value {
    let obstacles =
        tombstone.obstacles.iter().map(|it| json!({ "kind": it.kind, "detail": it.detail }));
    let request_id = tombstone.erased_date_ms.map(|_| &tombstone.erasure_request_id);
    json!({
        "arn": tombstone.key_id,
        "destroyed_ms": tombstone.destroyed_date_ms,
        "domain_key": tombstone.domain_key,
        "domain_key_retired": tombstone.domain_key_retired,
        "erased_by_ms": tombstone.erased_by_date_ms,
        "erased_ms": tombstone.erased_date_ms,
        "erasure_request_id": request_id,
        "outside": tombstone.outside,
        "key_store_objects": StoreObject::list(&tombstone.key_store_objects),
        "unswept_members": tombstone.unswept_members,
        "obstacles": Vec::from_iter(obstacles),
    })
}

fn to_text(tombstone: &GetKeyTombstoneResponse, now_secs: i64) -> String {
    let mut fields =
        vec![("arn", tombstone.key_id.clone()), ("destroyed", utc(tombstone.destroyed_date_ms))];
    fields.push(match (tombstone.erased_date_ms, tombstone.erased_by_date_ms) {
        (Some(erased_ms), _) => ("erased", utc(erased_ms)),
        (None, Some(date_ms)) if i64::try_from(date_ms / 1000).is_ok_and(|due| due < now_secs) => {
            ("erased by", format!("{} (overdue)", utc(date_ms)))
        }
        (None, Some(date_ms)) => ("erased by", utc(date_ms)),
        (None, None) => ("erased by", NO_ERASURE_DATE.to_owned()),
    });
    fields.push(("copies", describe_copies(tombstone)));
    // A cluster without a date has not watched for copies, so its empty list says nothing.
    let outside = match tombstone.erased_date_ms.or(tombstone.erased_by_date_ms) {
        Some(_) => describe_outside(&tombstone.outside),
        None => vec!["unknown; former nodes and backups by hand may hold the key too".to_owned()],
    };
    fields.extend(outside.into_iter().map(|phrase| ("outside", phrase)));
    for object in StoreObject::list(&tombstone.key_store_objects) {
        fields.push(("in the store", object.describe()));
    }
    if !tombstone.key_store_objects.is_empty() {
        fields.push(("note", OBJECTS_STAY.to_owned()));
    }
    for obstacle in &tombstone.obstacles {
        fields.push(("obstacle", format!("{} ({})", obstacle.detail, obstacle.kind)));
    }
    if tombstone.erased_date_ms.is_some() {
        let id = &tombstone.erasure_request_id;
        let command = format!("conclave audit receipt --request-id {id} --out receipt.json");
        fields.push(("receipt", command));
        let note = "only an auditor of the first account can make the receipt; anybody with the audit key can verify it";
        fields.push(("note", note.to_owned()));
    }
    line_list(&fields)
}

fn describe_copies(tombstone: &GetKeyTombstoneResponse) -> String {
    if tombstone.erased_date_ms.is_some() {
        return "erased from the members' data directories, caches and backup repositories"
            .to_owned();
    }
    let held = "the nodes' files and the backups may still hold the key";
    match tombstone.unswept_members.join(", ") {
        names if names.is_empty() => held.to_owned(),
        names => format!("{held}; not swept yet: {names}"),
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::v1::ErasureObstacle;

    use super::*;

    const TIME_MS: u64 = 951_782_400_000;

    /// All fields that a node without erasure sends.
    fn destroyed() -> GetKeyTombstoneResponse {
        GetKeyTombstoneResponse {
            key_id: "arn".to_owned(),
            destroyed_date_ms: TIME_MS,
            domain_key: 1,
            domain_key_retired: true,
            ..GetKeyTombstoneResponse::default()
        }
    }

    #[test]
    fn a_retired_domain_key_of_an_older_node_promises_nothing() {
        assert_eq!(
            to_text(&destroyed(), 0),
            format!(
                "arn:       arn\n\
                 destroyed: 2000-02-29T00:00:00Z\n\
                 erased by: {NO_ERASURE_DATE}\n\
                 copies:    the nodes' files and the backups may still hold the key\n\
                 outside:   unknown; former nodes and backups by hand may hold the key too\n"
            )
        );
        let json = to_json(&destroyed());
        assert_eq!(json["domain_key_retired"], true);
        for field in ["erased_by_ms", "erased_ms", "erasure_request_id"] {
            assert_eq!(json.get(field), Some(&Value::Null), "{field}");
        }
    }

    #[test]
    fn a_waiting_key_names_its_date_the_unswept_members_and_each_obstacle() {
        let obstacle =
            ErasureObstacle { kind: "silent-member".to_owned(), detail: "start n3".to_owned() };
        let tombstone = GetKeyTombstoneResponse {
            erased_by_date_ms: Some(TIME_MS + 1000),
            unswept_members: vec!["n2".to_owned(), "n3".to_owned()],
            obstacles: vec![obstacle],
            ..destroyed()
        };
        assert_eq!(
            to_text(&tombstone, 0),
            "arn:       arn\n\
             destroyed: 2000-02-29T00:00:00Z\n\
             erased by: 2000-02-29T00:00:01Z\n\
             copies:    the nodes' files and the backups may still hold the key; not swept yet: n2, n3\n\
             outside:   the cluster knows of no copy outside its files\n\
             obstacle:  start n3 (silent-member)\n"
        );
        assert!(to_text(&tombstone, i64::MAX).contains("00:00:01Z (overdue)\n"));
        let expected = json!([{ "kind": "silent-member", "detail": "start n3" }]);
        assert_eq!(to_json(&tombstone)["obstacles"], expected);
    }

    #[test]
    fn an_erased_key_names_the_copies_outside_and_the_command_for_its_receipt() {
        let tombstone = GetKeyTombstoneResponse {
            erased_date_ms: Some(TIME_MS + 1000),
            erasure_request_id: "r-1".to_owned(),
            outside: vec!["former-node".to_owned()],
            ..destroyed()
        };
        let text = to_text(&tombstone, 0);
        for part in [
            "erased:    2000-02-29T00:00:01Z\n",
            "copies:    erased from",
            "no longer a member (former-node)\n",
            "receipt:   conclave audit receipt --request-id r-1 --out receipt.json\n",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(to_json(&tombstone)["erasure_request_id"], "r-1");
    }
}
