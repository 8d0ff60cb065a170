//! Tests of RFC 9110 semantics and common client behaviour.

use super::*;

const OTHER: &str = "\"0000000000000001-00000000\"";

#[tokio::test]
async fn write_with_unsupported_header_stores_nothing() {
    let page = Page::new();
    let body = r#"{"key":"k","value":"v"}"#;
    let batch = "/v1/keyspaces/default/batch";
    for (method, uri) in
        [("PUT", KEY), ("PUT", "/api/kv/k"), ("PUT", "/kv/k"), ("POST", "/put"), ("POST", batch)]
    {
        let mut cases = vec![
            ("Content-Range", "bytes 0-22/99", 400),
            ("Content-Encoding", "gzip", 415),
            ("Content-Encoding", "identity, br", 415),
            ("Transfer-Encoding", "gzip, chunked", 501),
        ];
        match uri {
            KEY => cases.push(("Content-Type", "multipart/form-data; boundary=x", 415)),
            _ => cases.extend([("If-Match", "*", 400), ("If-None-Match", "*", 400)]),
        }
        for (name, value, status) in cases {
            let answer = page.send(method, uri, &[(name, value)], body).await;
            assert_eq!(answer.status, status, "{uri} {name}");
            assert!(answer.json()["detail"].as_str().unwrap().contains(name));
        }
    }
    assert!(page.memory.seen().is_empty());
    let plain = [("Content-Encoding", "Identity"), ("Transfer-Encoding", "chunked")];
    assert_eq!(page.send("PUT", KEY, &plain, "v").await.status, 200);
}

#[tokio::test]
async fn preconditions_are_lists_of_entity_tags() {
    let is = "If-Match";
    let not = "If-None-Match";
    // The headers, the status of a GET, and whether a write happens over a value and over none.
    for (headers, get, over_value, over_none) in [
        (&[(is, "NOW, OLD")][..], 200, true, false),
        (&[(is, "OLD,, \"a,b\" ,NOW,")], 200, true, false),
        (&[(is, "OLD"), (is, "NOW")], 200, true, false),
        (&[(is, "OLD, \"a\"")], 412, false, false),
        (&[(is, "W/NOW")], 412, false, false),
        (&[(not, "OLD, \"a\"")], 200, true, true),
        (&[(not, "OLD, W/NOW")], 304, false, true),
        (&[(is, "*"), (not, "OLD")], 200, true, false),
        (&[(is, "*"), (not, "*")], 304, false, false),
        (&[(is, "NOW"), (not, "NOW")], 304, false, false),
    ] {
        for method in ["PUT", "DELETE"] {
            let page = Page::new();
            let stored = page.send("PUT", KEY, &[], "old").await;
            let fill =
                |text: &str| text.replace("NOW", stored.header("etag")).replace("OLD", OTHER);
            let filled: Vec<_> = headers.iter().map(|(name, text)| (*name, fill(text))).collect();
            let filled: Vec<_> = filled.iter().map(|(name, text)| (*name, text.as_str())).collect();
            assert_eq!(page.send("GET", KEY, &filled, "").await.status, get, "{headers:?}");
            for (uri, holds) in [(KEY, over_value), (&format!("{KEY}2"), over_none)] {
                let status = page.send(method, uri, &filled, "new").await.status;
                assert_eq!(status, if holds { 200 } else { 412 }, "{method} {uri} {headers:?}");
            }
            assert_eq!(page.get(KEY).await.json()["value"] != "old", over_value, "{headers:?}");
        }
    }
}

#[tokio::test]
async fn responses_name_the_headers_that_they_vary_by() {
    let page = Page::new().open_to("http://dashboard");
    page.send("PUT", KEY, &[], "v").await;
    for (header, content_type) in [
        (("Accept", "*/*"), "application/json"),
        (
            ("Accept", "application/json;q=0.5, application/octet-stream"),
            "application/octet-stream",
        ),
        (("Accept", "application/octet-stream; q=0"), "application/json"),
        (("If-None-Match", "*"), ""),
    ] {
        let got = page.send("GET", KEY, &[header], "").await;
        assert_eq!((got.header("vary"), got.header("content-type")), ("Accept", content_type));
    }
    for headers in [&[][..], &[("Origin", "http://dashboard")], &[("Origin", "http://other")]] {
        assert_eq!(page.send("GET", "/api/kv/k", headers, "").await.header("vary"), "Origin");
    }
}
