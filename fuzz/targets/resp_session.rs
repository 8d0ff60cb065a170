//! Commands of a client of the Redis protocol, byte by byte and at once.
#![no_main]

use bytes::BytesMut;
use kvorum_auth::Authenticator;
use kvorum_core::Request;
use kvorum_fuzz::world::World;
use kvorum_node::{CallId, Flow, Port, Protocol, Session};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let at_once = converse(&[input]);
    // Some replies tell how long the client's buffers are, and one is drawn by lot.
    let varies = ["client", "info", "debug", "randomkey"].iter().any(|word| contains(input, word));
    if !varies {
        let bytes: Vec<&[u8]> = input.chunks(1).collect();
        assert_eq!(at_once.escape_ascii().to_string(), converse(&bytes).escape_ascii().to_string());
    }
});

fn contains(input: &[u8], word: &str) -> bool {
    input.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

/// What a client is told that sends these pieces.
fn converse(pieces: &[&[u8]]) -> Vec<u8> {
    let mut protocol = kvorum_resp::protocol(6379, Authenticator::open());
    let world = World::default();
    let mut session = protocol.open(([127, 0, 0, 1], 1).into(), None);
    let mut input = BytesMut::new();
    let mut output = Vec::new();
    let mut next_call = 0;
    let mut calls = Vec::new();
    for piece in pieces {
        input.extend_from_slice(piece);
        let flow = session.receive(&mut input, &mut Port::new(&world, &mut next_call, &mut calls));
        if settle(&world, &mut *session, flow, &mut next_call, &mut calls, &mut output)
            == Flow::Close
        {
            break;
        }
    }
    output
}

/// Answers the calls of a session until it has none.
fn settle(
    world: &World,
    session: &mut dyn Session,
    mut flow: Flow,
    next_call: &mut u64,
    calls: &mut Vec<(CallId, Request)>,
    output: &mut Vec<u8>,
) -> Flow {
    loop {
        for (call, request) in std::mem::take(calls) {
            let outcome = world.run(&request);
            flow = session.complete(call, outcome, &mut Port::new(world, next_call, calls));
        }
        output.extend_from_slice(&session.output().split());
        if flow == Flow::Continue {
            flow = session.written(&mut Port::new(world, next_call, calls));
        }
        if calls.is_empty() && session.output().is_empty() {
            return flow;
        }
    }
}
