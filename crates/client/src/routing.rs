//! Leader routing: which endpoint leads the partition of a key.
//!
//! Any node forwards any request, so a missing or stale routing table costs one hop and nothing
//! else. The table is refreshed in the background, from an endpoint that has just answered.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kvorum_core::{Consistency, SLOTS, Slot};
use kvorum_proto::kvorum::v1;
use tokio::task::JoinSet;
use tonic::{Response, Status};
use v1::admin_client::AdminClient;

use crate::credentials::Authorization;
use crate::endpoints::{Choice, Endpoints};

/// The age at which a table that is in use is refreshed.
const MAX_AGE: Duration = Duration::from_secs(5);
/// The same after a failure.
const MIN_AGE: Duration = Duration::from_secs(1);
/// The timeout of each call of a refresh.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What a request is routed by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    slot: Slot,
    /// It reads at the keyspace's default level, which any replica may be able to serve.
    is_default_read: bool,
}

impl Route {
    /// The route of a write or a transaction.
    pub(crate) fn to_leader(key: &[u8]) -> Route {
        Route { slot: Slot::of(key), is_default_read: false }
    }

    /// The route of a read; none if any replica serves its level.
    pub(crate) fn of_read(key: &[u8], level: Option<Consistency>) -> Option<Route> {
        let needs_leader = !level.is_some_and(Consistency::by_any_replica);
        needs_leader.then(|| Route { slot: Slot::of(key), is_default_read: level.is_none() })
    }
}

/// The routing table of a keyspace and its refresh.
#[derive(Debug)]
pub(crate) struct Router {
    keyspace: String,
    authorization: Authorization,
    table: Arc<Mutex<Table>>,
    /// The calls of the last refresh. Dropping the client aborts them.
    calls: Mutex<JoinSet<()>>,
}

impl Router {
    pub(crate) fn new(keyspace: &str, authorization: Authorization) -> Router {
        let keyspace = if keyspace.is_empty() { "default" } else { keyspace }.to_owned();
        Router { keyspace, authorization, table: Arc::default(), calls: Mutex::default() }
    }

    /// The index of the leader's endpoint, if that is known.
    pub(crate) fn leader(&self, route: Route) -> Option<usize> {
        lock(&self.table).leader(route)
    }

    /// Routes nothing to an endpoint until it has identified itself again.
    pub(crate) fn note_failure(&self, endpoint: usize) {
        lock(&self.table).note_failure(endpoint);
    }

    /// Starts a refresh from an endpoint that has just answered, if one is due.
    pub(crate) fn refresh(&self, source: &Choice, endpoints: &Endpoints, now: Instant) {
        if !endpoints.has_alternatives() || !lock(&self.table).start_refresh(now) {
            return;
        }
        let admin = |endpoint: &Choice| {
            AdminClient::with_interceptor(endpoint.channel.clone(), self.authorization.clone())
        };
        let mut calls = JoinSet::new();

        let mut rpc = admin(source);
        let keyspace = self.keyspace.clone();
        let call = async move { rpc.layout(v1::LayoutRequest { keyspace }).await };
        self.spawn(&mut calls, call, |table, layout| table.set_partitions(layout.partitions));

        let mut rpc = admin(source);
        let keyspace = self.keyspace.clone();
        let call = async move { rpc.list_keyspaces(v1::ListKeyspacesRequest {}).await };
        self.spawn(&mut calls, call, move |table, list| {
            table.set_keyspace(list.keyspaces.iter().find(|one| one.name == keyspace));
        });

        for endpoint in endpoints.available(now) {
            let index = endpoint.index;
            // The source is asked again because the node behind an address can change.
            if index == source.index || !lock(&self.table).node_ids.contains_key(&index) {
                let mut rpc = admin(&endpoint);
                let call = async move { rpc.status(v1::StatusRequest {}).await };
                self.spawn(&mut calls, call, move |table, status| table.identify(index, &status));
            }
        }
        *lock(&self.calls) = calls;
    }

    /// Applies the response of a call to the table. A failed call counts as an empty response.
    fn spawn<T: Default + Send + 'static>(
        &self,
        calls: &mut JoinSet<()>,
        call: impl Future<Output = Result<Response<T>, Status>> + Send + 'static,
        apply: impl FnOnce(&mut Table, T) + Send + 'static,
    ) {
        let table = Arc::clone(&self.table);
        calls.spawn(async move {
            let response = tokio::time::timeout(TIMEOUT, call).await.ok().and_then(Result::ok);
            apply(&mut lock(&table), response.map(Response::into_inner).unwrap_or_default());
        });
    }
}

#[derive(Debug, Default)]
struct Table {
    /// In slot order. An eventual keyspace has no leaders.
    partitions: Vec<v1::Partition>,
    /// The node behind each endpoint that serves, by the endpoint's index.
    node_ids: BTreeMap<usize, u32>,
    default_read_needs_leader: bool,
    has_traffic: bool,
    has_failed: bool,
    refreshed_at: Option<Instant>,
}

impl Table {
    fn leader(&self, route: Route) -> Option<usize> {
        if route.is_default_read && !self.default_read_needs_leader {
            return None;
        }
        let slot = u32::from(route.slot.get());
        let at = self.partitions.partition_point(|partition| partition.last_slot < slot);
        let leader = self.partitions.get(at).filter(|one| one.first_slot <= slot)?.leader;
        self.node_ids.iter().find(|(_, id)| **id == leader).map(|(endpoint, _)| *endpoint)
    }

    fn note_failure(&mut self, endpoint: usize) {
        self.node_ids.remove(&endpoint);
        self.has_failed = true;
    }

    /// Whether a refresh is due, which then counts as made.
    fn start_refresh(&mut self, now: Instant) -> bool {
        // A client that makes a single request has no use for a table.
        let has_traffic = std::mem::replace(&mut self.has_traffic, true);
        let age = if self.has_failed { MIN_AGE } else { MAX_AGE };
        let is_due = has_traffic && self.refreshed_at.is_none_or(|at| now >= at + age);
        if is_due {
            (self.refreshed_at, self.has_failed) = (Some(now), false);
        }
        is_due
    }

    fn set_partitions(&mut self, partitions: Vec<v1::Partition>) {
        let led = partitions.into_iter().filter(|one| one.leader != 0).take(SLOTS.into());
        self.partitions = led.map(|one| v1::Partition { replicas: Vec::new(), ..one }).collect();
    }

    fn set_keyspace(&mut self, keyspace: Option<&v1::Keyspace>) {
        let level = keyspace.and_then(|one| one.read_consistency.parse::<Consistency>().ok());
        self.default_read_needs_leader = level.is_some_and(|level| !level.by_any_replica());
    }

    fn identify(&mut self, endpoint: usize, status: &v1::StatusResponse) {
        if status.serving {
            self.node_ids.insert(endpoint, status.node_id);
        } else {
            self.node_ids.remove(&endpoint);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Credentials, Options};

    fn serving(node_id: u32) -> v1::StatusResponse {
        v1::StatusResponse { node_id, serving: true, ..Default::default() }
    }

    /// Partitions of equal size with these leaders; the endpoints 0 to 2 are the nodes 3 to 1.
    fn table(leaders: &[u32]) -> Table {
        let size = u32::from(SLOTS) / u32::try_from(leaders.len()).unwrap();
        let partition = |(&leader, at): (&u32, u32)| v1::Partition {
            first_slot: at * size,
            last_slot: (at + 1) * size - 1,
            replicas: vec![1, 2, 3],
            leader,
        };
        let mut table = Table::default();
        table.set_partitions(leaders.iter().zip(0..).map(partition).collect());
        for (endpoint, id) in [3, 2, 1].into_iter().enumerate() {
            table.identify(endpoint, &serving(id));
        }
        table
    }

    fn leader_of_slot(table: &Table, slot: u16) -> Option<usize> {
        table.leader(Route { slot: Slot::new(slot).unwrap(), is_default_read: false })
    }

    #[test]
    fn key_routes_by_slot_honoring_hash_tag() {
        let table = table(&[1, 2, 3, 1]);
        let keys = ["foo", "bar", "{bar}foo", "x{foo}{bar}", "foo{}{bar}"];
        let routes = keys.map(|key| Route::to_leader(key.as_bytes()));
        assert_eq!(routes.map(|route| route.slot.get()), [12182, 5061, 5061, 12182, 8363]);
        assert_eq!(routes.map(|route| table.leader(route).unwrap()), [0, 1, 1, 0, 0]);
        let edges = [0, 4095, 4096, 16383].map(|slot| leader_of_slot(&table, slot).unwrap());
        assert_eq!(edges, [2, 2, 1, 2]);
    }

    #[test]
    fn route_needs_table_leader_and_endpoint() {
        assert_eq!(leader_of_slot(&Table::default(), 0), None);
        let mut table = table(&[0, 1, 7, 0]);
        let leaders = [0, 4096, 8192, 16383].map(|slot| leader_of_slot(&table, slot));
        assert_eq!(leaders, [None, Some(2), None, None]);
        table.set_partitions(Vec::new());
        assert_eq!(leader_of_slot(&table, 4096), None);
    }

    #[test]
    fn failed_endpoint_is_skipped_until_serving_again() {
        let mut table = table(&[2]);
        table.note_failure(1);
        assert_eq!(leader_of_slot(&table, 0), None);
        table.identify(1, &v1::StatusResponse { serving: false, ..serving(2) });
        assert_eq!(leader_of_slot(&table, 0), None);
        table.identify(1, &serving(2));
        assert_eq!(leader_of_slot(&table, 0), Some(1));
    }

    #[test]
    fn reads_that_any_replica_serves_are_not_routed() {
        let mut table = table(&[2]);
        let leader = |table: &Table, level| table.leader(Route::of_read(b"k", level)?);
        assert_eq!(leader(&table, None), None, "the default level is not known yet");
        for (name, expected) in
            [("lease", Some(1)), ("safe", Some(1)), ("follower", None), ("stale:500", None)]
        {
            assert_eq!(leader(&table, name.parse().ok()), expected, "{name}");
            let read_consistency = name.to_owned();
            table.set_keyspace(Some(&v1::Keyspace { read_consistency, ..Default::default() }));
            assert_eq!(leader(&table, None), expected, "{name} by default");
            assert_eq!(table.leader(Route::to_leader(b"k")), Some(1));
        }
    }

    #[test]
    fn refresh_due_on_second_request_age_or_failure() {
        let mut table = Table::default();
        let now = Instant::now();
        assert_eq!([now; 3].map(|now| table.start_refresh(now)), [false, true, false]);
        assert!(!table.start_refresh(now + MIN_AGE));
        table.note_failure(0);
        assert!(!table.start_refresh(now));
        assert!(table.start_refresh(now + MIN_AGE));
        assert!(!table.start_refresh(now + MAX_AGE));
        assert!(table.start_refresh(now + MIN_AGE + MAX_AGE));
    }

    #[tokio::test]
    async fn a_single_endpoint_is_asked_nothing() {
        // The test never yields, so no call leaves.
        for (count, calls) in [(1, 0), (2, 4)] {
            let endpoints = Endpoints::new(&Options::new(vec!["127.0.0.1:1"; count]), 0).unwrap();
            let router = Router::new("", Authorization::new(&Credentials::None).unwrap());
            let now = Instant::now();
            for _ in 0..3 {
                router.refresh(&endpoints.choose(now).unwrap(), &endpoints, now);
            }
            assert_eq!(lock(&router.calls).len(), calls);
        }
    }
}
