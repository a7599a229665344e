use parking_lot::Mutex;

use super::*;

#[test]
fn the_time_only_rises_and_a_late_result_of_an_old_group_does_not_count() {
    let (time, rises) = (RecoveryTime::default(), Arc::new(Mutex::new(Vec::new())));
    let recorded = Arc::clone(&rises);
    time.restore(10, Box::new(move |ms| recorded.lock().push(ms)));
    for (header, status, counts) in [
        (Some("10"), None, true),
        (Some("20"), None, true),
        (Some("10"), None, false),
        (Some("0"), Some(Status::not_found("no such key")), false),
        (Some("10"), Some(Status::unavailable("nothing was done")), true),
        (None, None, true),
        (Some("soon"), None, true),
    ] {
        let mut response: Response<Body> = status.map(Status::into_http).unwrap_or_default();
        response.headers_mut().insert("original", HeaderValue::from(1));
        if let Some(text) = header {
            response.headers_mut().insert(RECOVERY_HEADER, HeaderValue::from_static(text));
        }
        let checked = time.check_response(response);
        assert_eq!(checked.headers().contains_key("original"), counts, "{header:?}");
    }
    assert_eq!((time.get(), rises.lock().clone()), (20, vec![20]));
}
