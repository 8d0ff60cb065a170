//! Requests of HTTP and their bodies: `METHOD URI`, a line for each header, an empty line, the body.
#![no_main]

use std::sync::Arc;

use kvorum_fuzz::world::World;
use kvorum_api::fuzzing::Rest;

const OCTETS: &str = "application/octet-stream";

thread_local! {
    /// Its routes take longer to make than requests to answer, so they are made once.
    static NODE: (Arc<World>, Rest) = {
        let world = Arc::new(World::default());
        (Arc::clone(&world), Rest::new(world))
    };
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let end = input.windows(2).position(|pair| pair == b"\n\n").unwrap_or(input.len());
    let head = &input[..end];
    let body = input.get(end + 2..).unwrap_or_default();
    let Ok(head) = std::str::from_utf8(head) else { return };
    let mut lines = head.lines();
    let Some((method, uri)) = lines.next().and_then(|line| line.split_once(' ')) else { return };
    let headers: Vec<(&str, &str)> = lines.filter_map(|line| line.split_once(": ")).collect();
    NODE.with(|(world, rest)| {
        world.forget();
        let Some(answer) = rest.send(method, uri, &headers, body) else { return };
        assert!(answer.status < 500 || [501, 503].contains(&answer.status), "{answer:?}");
        // What was stored as it is can be read as it is.
        let as_it_is =
            matches!(headers[..], [(name, OCTETS)] if name.eq_ignore_ascii_case("content-type"));
        if (method, answer.status) == ("PUT", 200) && as_it_is && !uri.contains('?') {
            let read = rest.send("GET", uri, &[("Accept", OCTETS)], b"").unwrap();
            assert_eq!((read.status, &read.body[..]), (200, body));
        }
    });
});
