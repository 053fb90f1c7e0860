//! The conditions and pages of a search.

use crate::mock::{Mock, fail, respond};
use afdg_client::{Condition, Outcome};
use afdg_proto::pb::v1::{FindRequest, FindResponse};
use afdg_types::Reason;

#[test]
fn a_text_stays_one_text() {
    for (condition, written) in [
        (Condition::equal("o.name", "7"), r#"o.name = "7""#),
        (Condition::not_equal("o.name", "a\" b\\\n"), r#"o.name != "a\" b\\\n""#),
        (Condition::less("n", -7), "n < -7"),
        (Condition::at_most("n", u64::MAX), "n <= 18446744073709551615"),
        (Condition::greater("n", 2.5), "n > 2.5"),
        (Condition::at_least("n", f64::NAN), "n >= "),
        (Condition::equal("n", None::<bool>), "n = null"),
    ] {
        assert_eq!(condition.to_string(), written);
    }
}

#[tokio::test]
async fn empty_pages_are_skipped_and_an_error_loses_no_keys() {
    let page = |keys: &[&str], token: &str, is_indexed| {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        respond(FindResponse { keys, next_page_token: token.to_owned(), is_indexed })
    };
    let script =
        [page(&[], "1", false), page(&["a"], "2", true), fail(Reason::AccessDenied), page(&["b"], "", true)];
    let mock = Mock::start(script).await;
    let mut finder = mock.client().find("t.T", [Condition::equal("n", 1)]).key_prefix("k").page_size(5);
    assert_eq!(finder.next_page().await.unwrap().unwrap(), ["a"]);
    assert_eq!(finder.next_page().await.unwrap_err().outcome(), Outcome::NoEffect);
    assert!(finder.has_scanned());
    assert_eq!(finder.all().await.unwrap(), ["b"]);
    let requests: Vec<FindRequest> = mock.requests();
    assert_eq!(Vec::from_iter(requests.iter().map(|request| &*request.page_token)), ["", "1", "2", "2"]);
    let last = &requests[3];
    assert_eq!(
        (&*last.r#type, &*last.conditions[0], &*last.key_prefix, last.page_size),
        ("t.T", "n = 1", "k", 5)
    );
}
