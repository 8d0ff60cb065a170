//! `kvorum.v1.Kv`.

mod calls;
mod txn;
pub(super) mod watch;

use kvorum_auth::{on_behalf_of, present_client};
use kvorum_core::{Error, Reply};
use kvorum_node::SpanContext;
use kvorum_proto::convert::{self, wire_version};
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::kv_server::Kv;
use tokio::time::sleep_until;
use tonic::{Request, Response, Status};

use super::caller::{Caller, Gate};
use super::status::refuse;
use super::{RpcResult, rendezvous};
use crate::data::unsent::Unsent;
use crate::data::{Lookup, Scan, ScanPage, Written, decode_cursor, encode_cursor};
use crate::watch::Watches;
use calls::{Answer, IntoCall};

/// How many items a page of a scan has at most.
const PAGE_ITEMS: usize = 1000;

/// The service.
#[derive(Debug)]
pub struct KvService {
    gate: Gate,
    watches: Watches,
}

impl KvService {
    pub fn new(gate: Gate, watches: Watches) -> KvService {
        KvService { gate, watches }
    }

    async fn run<R: IntoCall>(&self, request: Request<R>) -> Result<Reply, Status> {
        let caller = self.gate.caller(&request).map_err(refuse)?;
        let call = request.into_inner().into_call(&caller).map_err(refuse)?;
        self.gate.data.run(&caller.identity, call).await.map_err(refuse)
    }
}

#[tonic::async_trait]
impl Kv for KvService {
    type ScanStream = rendezvous::Receiver<Result<v1::ScanResponse, Status>>;
    type WatchStream = watch::Responses;

    async fn get(&self, request: Request<v1::GetRequest>) -> RpcResult<v1::GetResponse> {
        let reply = self.run(request).await?;
        Ok(Response::new(Lookup::try_from(reply).map_err(refuse)?.into()))
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> RpcResult<v1::PutResponse> {
        let reply = self.run(request).await?;
        Ok(Response::new(Written::try_from(reply).map_err(refuse)?.into()))
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> RpcResult<v1::DeleteResponse> {
        let reply = self.run(request).await?;
        Ok(Response::new(Written::try_from(reply).map_err(refuse)?.into()))
    }

    async fn batch(&self, request: Request<v1::BatchRequest>) -> RpcResult<v1::BatchResponse> {
        let caller = self.gate.caller(&request).map_err(refuse)?;
        let operations = request.into_inner().operations;
        let answers: Vec<Answer> = operations.iter().map(Answer::to).collect();
        let calls = operations.into_iter().map(|one| one.into_call(&caller)).collect();
        let (replies, reservation) =
            self.gate.data.run_all(&caller.identity, calls).await.map_err(refuse)?;
        let results = answers.into_iter().zip(replies);
        let results = results.map(|(answer, reply)| answer.result(reply)).collect();
        let mut response = Response::new(v1::BatchResponse { results });
        response.extensions_mut().insert(reservation);
        Ok(response)
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> RpcResult<Self::ScanStream> {
        let caller = self.gate.caller(&request).map_err(refuse)?;
        let request = request.into_inner();
        let left =
            (request.limit > 0).then(|| usize::try_from(request.limit).unwrap_or(usize::MAX));
        let scan = scan_of(request, &caller).map_err(refuse)?;
        // One page waits while the client reads the one before: the bound in bytes of a scan.
        let (pages, stream) = rendezvous::channel();
        let sending = send_pages(self.gate.clone(), caller, scan, left, pages);
        tokio::spawn(on_behalf_of(present_client(), SpanContext::carry(sending)));
        Ok(Response::new(stream))
    }

    async fn txn(&self, request: Request<v1::TxnRequest>) -> RpcResult<v1::TxnResponse> {
        let caller = self.gate.caller(&request).map_err(refuse)?;
        let call = request.into_inner().into_call(&caller).map_err(refuse)?;
        let done = self.gate.data.transact(&caller.identity, call).await.map_err(refuse)?;
        Ok(Response::new(done.into()))
    }

    async fn watch(&self, request: Request<v1::WatchRequest>) -> RpcResult<Self::WatchStream> {
        let caller = self.gate.caller(&request).map_err(refuse)?;
        watch::open(&self.watches, caller.identity, request).await.map_err(refuse)
    }
}

fn scan_of(request: v1::ScanRequest, caller: &Caller) -> Result<Scan, Error> {
    Ok(Scan {
        from: decode_cursor(&request.cursor)?,
        limit: PAGE_ITEMS,
        want: convert::want(request.header_only),
        consistency: convert::consistency(request.consistency, request.max_stale_ms)?,
        timeout: caller.timeout(request.timeout_ms),
        keyspace: request.keyspace,
        prefix: request.prefix,
    })
}

/// Sends page after page, until the end, the limit, an error, or the client's leaving.
async fn send_pages(
    gate: Gate,
    caller: Caller,
    mut scan: Scan,
    mut left: Option<usize>,
    pages: rendezvous::Sender<Result<v1::ScanResponse, Status>>,
) {
    // No page is read for a client that has not reached the one before.
    while pages.ready().await {
        scan.limit = left.unwrap_or(PAGE_ITEMS).min(PAGE_ITEMS);
        let page = match gate.check_still(&caller) {
            Ok(()) => gate.data.scan(&caller.identity, &scan).await,
            Err(error) => Err(error),
        };
        let page = match page {
            Ok(page) => page,
            Err(error) => {
                pages.send(Err(refuse(error))).await;
                return;
            }
        };
        let items = page.items.len();
        let next = page.next.clone();
        let mut unsent = Unsent::new(&gate.data.request_memory(), gate.data.buffers());
        unsent.hold(page.items.iter().map(|item| item.value.len()).sum());
        let is_sent = match unsent.deadline() {
            Some(deadline) => pages.send_until(Ok(page.into()), sleep_until(deadline)).await,
            None => pages.send(Ok(page.into())).await,
        };
        if !is_sent {
            // A long page has given its memory back, and is read again if the client gets here.
            continue;
        }
        left = left.map(|left| left.saturating_sub(items));
        scan.from = next;
        if scan.from.is_none() || left == Some(0) {
            return;
        }
    }
}

impl From<ScanPage> for v1::ScanResponse {
    fn from(page: ScanPage) -> v1::ScanResponse {
        v1::ScanResponse {
            items: page.items.into_iter().map(v1::Item::from).collect(),
            cursor: page.next.as_ref().map(encode_cursor).unwrap_or_default(),
        }
    }
}

impl From<Lookup> for v1::GetResponse {
    fn from(lookup: Lookup) -> v1::GetResponse {
        match lookup {
            Lookup::Found(item) => item.into(),
            Lookup::Missing(version) => {
                v1::GetResponse { version: wire_version(version), ..Default::default() }
            }
        }
    }
}

impl From<Written> for v1::PutResponse {
    fn from(written: Written) -> v1::PutResponse {
        let Written { version, acked, was_live } = written;
        v1::PutResponse { version: version.to_string(), acked, was_live }
    }
}

impl From<Written> for v1::DeleteResponse {
    fn from(written: Written) -> v1::DeleteResponse {
        let Written { version, acked, was_live } = written;
        v1::DeleteResponse { version: version.to_string(), acked, was_live }
    }
}

#[cfg(test)]
mod tests;
