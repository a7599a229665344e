//! Paging and filters of ListGrants and ListRetirableGrants.

use super::*;

fn ids(page: &v1::ListGrantsResponse) -> Vec<String> {
    page.grants.iter().map(|grant| grant.grant_id.clone()).collect()
}

#[test]
fn grants_are_listed_page_by_page() {
    let mut service = Service::new();
    let (key, other) = (service.key(""), service.key(""));
    let mut all = BTreeSet::new();
    for n in 0..120 {
        let mut request = create(&key, if n % 2 == 0 { "uma" } else { "ulf" }, &["Encrypt"]);
        if n % 3 == 0 {
            request.retiring_principal = "ada".to_owned();
        }
        all.insert(service.grant(request).grant_id);
    }
    let of_other_key = service.grant(v1::CreateGrantRequest {
        retiring_principal: "ada".to_owned(),
        ..create(&other, "uma", &["Encrypt"])
    });
    let page = service.page(list(&key));
    assert_eq!((page.grants.len(), page.truncated), (50, true));
    let mut listed = BTreeSet::new();
    let mut request = v1::ListGrantsRequest { limit: Some(40), ..list(&key) };
    let mut pages = 0;
    loop {
        let page = service.page(request.clone());
        listed.extend(ids(&page));
        pages += 1;
        assert_eq!(page.truncated, page.next_marker.is_some());
        let Some(next) = page.next_marker else { break };
        request.marker = next;
    }
    assert_eq!((listed, pages), (all, 3));
    let of_uma =
        v1::ListGrantsRequest { limit: Some(100), grantee_principal: arn("uma"), ..list(&key) };
    let page = service.page(of_uma);
    assert_eq!((page.grants.len(), page.truncated), (60, false));
    let one = |grant: &str| v1::ListGrantsRequest { grant_id: grant.to_owned(), ..list(&key) };
    assert_eq!(service.page(one(&of_other_key.grant_id)).grants, [], "of another key");
    assert_eq!(service.page(one(NO_GRANT)).grants, []);
    let retirable = |principal: &str| v1::ListRetirableGrantsRequest {
        retiring_principal: principal.to_owned(),
        ..Default::default()
    };
    let mut retirable_by = |principal: &str| -> v1::ListRetirableGrantsResponse {
        service.call("aud", retirable(principal)).reply.unwrap().try_into().unwrap()
    };
    let page = retirable_by("ada");
    assert_eq!((page.grants.len(), page.truncated), (41, false));
    assert!(page.grants.iter().any(|grant| grant.grant_id == of_other_key.grant_id));
    assert_eq!(retirable_by(&arn("uma")).grants, []);
    assert_eq!(
        service.reply_text("aud", one(&"0".repeat(64))),
        service.reply_text("aud", one(&"0".repeat(32)))
    );
    for (request, expected) in [
        (v1::ListGrantsRequest { limit: Some(101), ..list(&key) }, "ValidationException"),
        (v1::ListGrantsRequest { marker: "x".to_owned(), ..list(&key) }, "InvalidMarkerException"),
        (one("x"), "InvalidGrantIdException"),
        (
            v1::ListGrantsRequest { grantee_service_principal: "s".to_owned(), ..list(&key) },
            "UnsupportedOperationException",
        ),
    ] {
        assert!(service.reply_text("aud", request).starts_with(expected), "{expected}");
    }
    assert!(service.reply_text("aud", retirable("")).starts_with("ValidationException"));
    let foreign = arn("ada").replace("00001", "00002");
    assert!(service.reply_text("aud", retirable(&foreign)).starts_with("InvalidArnException"));
}

/// A page ends early at the scan limit, and the next page continues from there.
#[test]
fn a_page_scans_a_limited_number_of_grants() {
    let mut service = Service::new();
    let key = service.key("");
    for _ in 0..220 {
        service.grant(create(&key, "ulf", &["Encrypt"]));
    }
    let one = service.grant(create(&key, "uma", &["Encrypt"]));
    let mut request = v1::ListGrantsRequest { grantee_principal: "uma".to_owned(), ..list(&key) };
    let first = service.page(request.clone());
    assert!(first.truncated && first.grants.len() <= 1);
    request.marker = first.next_marker.clone().unwrap();
    let second = service.page(request);
    assert!(!second.truncated);
    assert_eq!([ids(&first), ids(&second)].concat(), [one.grant_id]);
}
