//! A lasting RESP3 connection, with the background work of the port that it is connected to.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use bytes::BytesMut;
use kvorum_auth::Authenticator;
use kvorum_core::{Mono, Outcome, Request};
use kvorum_node::{Background, CallId, Offload, Port, Protocol, Session};
use kvorum_replication::Ticket;

use super::connection::View;
use super::reply::Reply;

pub(super) struct Link {
    pub(super) host: usize,
    session: Box<dyn Session>,
    background: Option<Box<dyn Background>>,
    woken: Arc<Flag>,
    sleeps_until: Option<Mono>,
    input: BytesMut,
    output: BytesMut,
    next_call: u64,
    next_background_call: u64,
    calls: BTreeMap<Ticket, (Owner, CallId)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Session,
    Background,
}

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Link {
    pub(super) fn open(host: usize, mutation: Option<kvorum_resp::Mutation>) -> Link {
        let mut protocol = kvorum_resp::mutated_protocol(Authenticator::open(), mutation);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let woken = Arc::<Flag>::default();
        let mut session = protocol.open(address, None);
        session.attach(Waker::from(Arc::clone(&woken)), address);
        Link {
            host,
            session,
            background: protocol.background(),
            woken,
            sleeps_until: None,
            input: BytesMut::new(),
            output: BytesMut::new(),
            next_call: 0,
            next_background_call: 0,
            calls: BTreeMap::new(),
        }
    }

    /// Queues an inline command for the next [`Link::run`].
    pub(super) fn send(&mut self, command: &str) {
        self.input.extend_from_slice(format!("{command}\r\n").as_bytes());
    }

    pub(super) fn receive(&mut self) -> Result<Option<Reply>, String> {
        Reply::take(&mut self.output)
    }

    pub(super) fn awaits(&self, ticket: Ticket) -> bool {
        self.calls.contains_key(&ticket)
    }

    /// Does what a server does with an answer and with all else that is due. Returns the new requests.
    pub(super) fn run(
        &mut self,
        view: &View<'_>,
        answer: Option<(Ticket, &Outcome<kvorum_core::Reply>)>,
        last_ticket: &mut u64,
    ) -> Vec<(Ticket, Request)> {
        let answer =
            answer.and_then(|(ticket, outcome)| Some((self.calls.remove(&ticket)?, outcome)));
        let mut background_calls = Vec::new();
        if let Some(background) = &mut self.background {
            let port = &mut Port::new(view, &mut self.next_background_call, &mut background_calls);
            if let Some(((Owner::Background, call), outcome)) = answer {
                background.complete(call, outcome.clone(), port);
            }
            background.run(port, None, Waker::noop());
        }
        let mut session_calls = Vec::new();
        let port = &mut Port::new(view, &mut self.next_call, &mut session_calls);
        let session = &mut self.session;
        if let Some(((Owner::Session, call), outcome)) = answer {
            let _ = session.complete(call, outcome.clone(), port);
        }
        if self.sleeps_until.take_if(|at| *at <= view.mono).is_some() {
            let _ = session.offloaded_task_done(port);
        }
        if self.woken.0.swap(false, Ordering::Relaxed) {
            let _ = session.woken(port);
        }
        if !self.input.is_empty() {
            let _ = session.receive(&mut self.input, port);
        }
        while !session.output().is_empty() {
            self.output.extend_from_slice(&session.output().split());
            let _ = session.written(port);
        }
        match session.offloaded_task() {
            Some(Offload::Sleep(time)) => self.sleeps_until = Some(view.mono + time),
            Some(Offload::Task(mut task)) => {
                let _ = task.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                self.sleeps_until = Some(view.mono);
            }
            None => {}
        }
        let mut requests = Vec::new();
        for (owner, calls) in
            [(Owner::Background, background_calls), (Owner::Session, session_calls)]
        {
            for (call, request) in calls {
                *last_ticket += 1;
                self.calls.insert(Ticket(*last_ticket), (owner, call));
                requests.push((Ticket(*last_ticket), request));
            }
        }
        requests
    }
}
