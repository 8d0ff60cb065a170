//! The per-key RBAC check of gRPC and HTTP: denies unauthorized requests and filters scan results.
//!
//! **Invariant:** [`Data`](super::Data) reaches the data of the node through this and nothing else,
//! except for Redis commands, which a session of the Redis front end authorizes.

use std::ops::Deref;
use std::sync::Arc;

use kvorum_auth::Authenticator;
use kvorum_core::{Error, Identity, NodeId, Op, Outcome, Reply, Request, RequestMemory, Want};
use kvorum_node::BufferShare;

use super::answer::without_metadata;
use super::unsent::{
    SHORT_BYTES, WRITE_OVERDRAFT_PERCENT, check_buffers, check_reply, check_write_reply,
};
use crate::backend::Backend;

/// A backend with authorization and rate limits. Clones share state.
#[derive(Clone, Debug)]
pub struct Guard {
    backend: Arc<dyn Backend>,
    buffers: Arc<BufferShare>,
    authenticator: Authenticator,
}

/// A request for one key that has been authorized and charged to its user.
#[derive(Clone, Debug)]
pub struct Authorized(Request);

impl Authorized {
    pub const fn request(&self) -> &Request {
        &self.0
    }

    /// If this reads a value: the same read of its header alone.
    pub fn header_read(&self) -> Option<Authorized> {
        let Op::Get { key, want: Want::Value } = &self.0.op else { return None };
        let op = Op::Get { key: key.clone(), want: Want::Header };
        Some(Authorized(Request { op, ..self.0.clone() }))
    }
}

/// The context for filtering a scan page by permissions.
struct ScanFilter {
    identity: Identity,
    keyspace: String,
    want: Want,
}

impl Guard {
    pub fn new(backend: Arc<dyn Backend>, authenticator: Authenticator) -> Guard {
        Guard { buffers: Arc::new(backend.buffer_share()), backend, authenticator }
    }

    pub fn buffers(&self) -> &BufferShare {
        &self.buffers
    }

    /// The same node, whose users have the allowances that `authenticator` knows.
    pub fn with(self, authenticator: Authenticator) -> Guard {
        Guard { authenticator, ..self }
    }

    /// The authenticator, which writes the audit log.
    pub const fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }

    /// Runs one request. Long values are refused while unsent responses fill the memory.
    pub async fn run(&self, mut request: Request) -> Outcome<Reply> {
        let sight = self.admit(&mut request)?;
        let is_read = !request.op.is_write();
        let reply = self.backend.run(request).await?;
        if matches!(reply, Reply::Txn(_)) {
            let check = if is_read { check_reply } else { check_write_reply };
            check(&self.backend.request_memory(), reply.weight())?;
            if is_read {
                check_buffers(&self.buffers, reply.weight())?;
            }
        }
        self.check_read(&reply, 0)?;
        Ok(visible(reply, sight.as_ref()))
    }

    /// Runs a read that one replica answers alone.
    pub async fn read_at(&self, node: NodeId, mut request: Request) -> Outcome<Reply> {
        self.admit(&mut request)?;
        let reply = self.backend.read_at(node, request).await?;
        self.check_read(&reply, 0)?;
        Ok(without_metadata(reply))
    }

    /// Runs several requests at once; the answers are in the order of the requests.
    pub async fn run_all(&self, requests: Vec<Request>) -> Vec<Outcome<Reply>> {
        let mut admitted = Vec::with_capacity(requests.len());
        let mut judged = Vec::with_capacity(requests.len());
        for mut request in requests {
            judged.push(self.admit(&mut request));
            if let Some(Ok(_)) = judged.last() {
                admitted.push(request);
            }
        }
        let mut replies = self.backend.run_all(admitted).await.into_iter();
        let answer = |judged: Outcome<Option<ScanFilter>>| {
            let sight = judged?;
            let reply = replies.next().unwrap_or_else(|| Err(super::answer::lost(true)))?;
            self.check_read(&reply, 0)?;
            Ok(visible(reply, sight.as_ref()))
        };
        judged.into_iter().map(answer).collect()
    }

    /// Authorizes a request now, to be run later.
    pub fn authorize(&self, mut request: Request) -> Outcome<Authorized> {
        match self.admit(&mut request)? {
            None => Ok(Authorized(request)),
            Some(_) => Err(Error::invalid("a scan cannot be part of a batch")),
        }
    }

    /// Runs authorized requests at once; the answers are in their order.
    pub async fn run_authorized(&self, requests: Vec<Authorized>) -> Vec<Outcome<Reply>> {
        let requests = requests.into_iter().map(|request| request.0).collect();
        let replies = super::joined_gets::run_all(&*self.backend, requests).await;
        let mut bytes = 0;
        let answer = |reply: Outcome<Reply>| {
            let reply = reply?;
            bytes = self.check_read(&reply, bytes)?;
            Ok(without_metadata(reply))
        };
        replies.into_iter().map(answer).collect()
    }

    /// Checks that there is memory to add the result of a get or scan to a response of so many bytes.
    /// Returns their sum.
    fn check_read(&self, reply: &Reply, bytes: usize) -> Outcome<usize> {
        if !matches!(reply, Reply::Found(_) | Reply::Page(..)) {
            return Ok(bytes);
        }
        let bytes = bytes + reply.weight();
        check_buffers(&self.buffers, bytes)?;
        if bytes > SHORT_BYTES {
            check_reply(&self.backend.request_memory(), bytes)?;
        }
        Ok(bytes)
    }

    /// Lets a request pass; what it may see, if that is limited.
    fn admit(&self, request: &mut Request) -> Outcome<Option<ScanFilter>> {
        // Only now can a write be refused as not executed, although the size of its reply is unknown.
        if matches!(&request.op, Op::Txn(txn) if txn.is_write() && txn.may_return_values()) {
            check_buffers(&self.buffers, SHORT_BYTES)?;
            if self.backend.request_memory().is_overdrawn(WRITE_OVERDRAFT_PERCENT) {
                return Err(RequestMemory::EXHAUSTED);
            }
        }
        let Some(user) = request.identity.user() else { return Ok(None) };
        self.authenticator.charge(user, request.op.weight(), self.backend.now().mono)?;
        let layout = self.backend.layout();
        let keyspace = layout.as_ref().and_then(|layout| layout.keyspace(request.keyspace));
        // Where nobody knows the keyspace, the node says so itself.
        let keyspace = keyspace.map(|keyspace| keyspace.name.clone()).unwrap_or_default();
        if let Err(denial) = request.identity.admit(&keyspace, &mut request.op) {
            self.authenticator.refused(&request.identity, None, &denial.redacted().describe(user));
            return Err(denial.error(user));
        }
        Ok(match &request.op {
            Op::Scan { want, .. } => {
                Some(ScanFilter { identity: request.identity.clone(), keyspace, want: *want })
            }
            _ => None,
        })
    }
}

fn visible(mut reply: Reply, sight: Option<&ScanFilter>) -> Reply {
    if let (Reply::Page(items, next), Some(ScanFilter { identity, keyspace, want })) =
        (&mut reply, sight)
        && let Some(permissions) = identity.permissions()
    {
        permissions.hide(keyspace, *want, items);
        *next = next.take().and_then(|next| permissions.past_hidden(keyspace, *want, next));
    }
    without_metadata(reply)
}

/// What the node tells that is no data.
impl Deref for Guard {
    type Target = dyn Backend;

    fn deref(&self) -> &Self::Target {
        &*self.backend
    }
}
