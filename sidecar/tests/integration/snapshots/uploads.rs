//! A retried upload is recognized although its multipart boundary has changed.

use super::fixture::{Stores, compacted};
use crate::support::client::{TestResponse, post_until_result};

/// Uploads through member `n`, always with the same id.
fn upload(stores: &Stores, n: usize, boundary: &str, content: &str) -> (TestResponse, String) {
    let content_type = format!("multipart/form-data; boundary={boundary}");
    let headers = [("idempotency-key", "upload"), ("content-type", &content_type)];
    let body = format!("--{boundary}\r\n\r\n{content}\r\n--{boundary}--\r\n");
    let response = post_until_result(stores.members.all[n].proxy(), "/data/file", &headers, &body);
    (response, body)
}

#[test]
fn a_retry_with_a_new_boundary_gets_the_first_outcome_from_any_member_and_after_a_restore() {
    let mut stores = Stores::with_source(&compacted());
    let (first, body) = upload(&stores, 0, "first", "content");
    stores.expected.insert("file".into(), body);
    assert_eq!((first.status, first.header("decree-request-multipart")), (200, None));
    let check_retries = |stores: &Stores| {
        let (retry, _) = upload(stores, 1, "the-second", "content");
        assert_eq!((&retry.body, retry.header("decree-duplicate")), (&first.body, Some("true")));
        assert_eq!(retry.header("decree-position"), first.header("decree-position"));
        assert_eq!(upload(stores, 1, "the-third", "CONTENT").0.status, 409);
    };
    check_retries(&stores);

    stores.write_snapshots(3);
    stores.replace_from_snapshot(1);
    check_retries(&stores);
}
