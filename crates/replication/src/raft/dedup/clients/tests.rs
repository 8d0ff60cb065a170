//! Reply caching and eviction in client sessions.

use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{Change, Executed, PartitionId, Slot, Writer};
use proptest::collection;
use proptest::prelude::{any, prop_assert_eq, proptest};
use xxhash_rust::xxh3::xxh3_64;

use super::*;

const MOST_OF_ONE: usize = 1024;

fn key(client: u128, seq: u64) -> IdempotencyKey {
    IdempotencyKey { client, seq }
}

fn at(ms: u64, ordinal: u32) -> CommandPosition {
    CommandPosition { index: ms, stamp: Hlc::from_wall_ms(1_700_000_000_000 + ms), ordinal }
}

fn wrote(at: CommandPosition) -> Reply {
    let version = kvorum_core::Version { hlc: at.stamp, writer: Writer(at.ordinal) };
    Reply::Written { version, acked: 2, was_live: true }
}

fn remember(clients: &mut Clients, at: CommandPosition, key: IdempotencyKey) {
    clients.remember(at, key, 5, &wrote(at), MOST_OF_ONE);
}

fn told(clients: &Clients, key: IdempotencyKey) -> Option<Outcome<Reply>> {
    clients.answer(key, 5, 2).unwrap()
}

#[test]
fn idempotency_key_replays_reply_and_rejects_reuse() {
    let mut clients = Clients::new(MOST);
    assert_eq!(told(&clients, key(1, 0)), None);
    remember(&mut clients, at(1, 7), key(1, 0));
    assert_eq!(told(&clients, key(1, 0)), Some(Ok(wrote(at(1, 7)))));
    assert_eq!(told(&clients, key(2, 0)), None);
    assert_eq!(told(&clients, key(1, 1)), None);
    assert_eq!(clients.answer(key(1, 0), 6, 2).unwrap(), Some(Err(Error::KeyReused)));
    assert_eq!(Error::KeyReused.executed(), Executed::No);
}

#[test]
fn changed_bytes_tracks_uncommitted_sessions() {
    let mut clients = Clients::new(MOST);
    let weighed = |clients: &Clients| -> usize {
        clients.changed().map(|(_, session)| CHANGE + session.map_or(0, Session::weight)).sum()
    };
    for round in 0..3 {
        for seq in 0..40 {
            let at = at(round * 2 * KEPT_MS + seq, 0);
            remember(&mut clients, at, key(u128::from(10 * round + seq % 3), seq));
            assert_eq!(clients.changed_bytes(), weighed(&clients), "{round}, {seq}");
        }
        assert!(clients.changed_bytes() > 0);
        if round == 1 {
            clients.committed();
            assert_eq!(clients.changed_bytes(), 0);
        }
    }
}

#[test]
fn session_rejects_sequence_numbers_below_window() {
    let mut clients = Clients::new(MOST);
    for seq in 1..=20 {
        remember(&mut clients, at(seq, 0), key(1, seq));
    }
    assert_eq!(told(&clients, key(1, 4)), Some(Err(Error::SessionLost)));
    assert_eq!(told(&clients, key(1, 1)), Some(Err(Error::SessionLost)));
    assert_eq!(told(&clients, key(1, 5)), Some(Ok(wrote(at(5, 0)))));
    assert_eq!(told(&clients, key(1, 21)), None);
}

/// A leader's sessions over a store that applies each entry at once.
struct Leader {
    clients: Clients,
    store: MemoryStore,
    keys: LogKeys,
}

impl Leader {
    fn new() -> Leader {
        let keys = LogKeys::new(PartitionId { placement: 0, number: 0 }, &Slot::ALL);
        Leader { clients: Clients::new(4), store: MemoryStore::default(), keys }
    }

    fn ask(&mut self, key: IdempotencyKey) -> Option<Outcome<Reply>> {
        self.clients.load(key.client, self.keys, &mut self.store).unwrap();
        told(&self.clients, key)
    }

    fn write(&mut self, ms: u64, key: IdempotencyKey) {
        assert_eq!(self.ask(key), None);
        remember(&mut self.clients, at(ms, 0), key);
        self.apply(ms);
    }

    fn sweep(&mut self, ms: u64) {
        self.clients.sweep(at(ms, 0).stamp.wall_ms(), self.keys, &mut self.store);
        self.apply(ms);
    }

    fn apply(&mut self, ms: u64) {
        for (client, session) in self.clients.changed() {
            let key = Bytes::from(session_key(self.keys, client));
            let change = match session {
                Some(one) => {
                    Change::Put(self.keys.record(key, command_version(one.used.0, 0), one.encode()))
                }
                None => {
                    let to = [&key[..], b"\0"].concat().into();
                    Change::Remove {
                        keyspace: KeyspaceId::RAFT,
                        slot: self.keys.slot,
                        from: key,
                        to,
                    }
                }
            };
            self.store.commit(&[change]).unwrap();
        }
        self.clients.committed();
        self.clients.release(at(ms, 0).stamp);
    }

    fn stored(&self) -> u64 {
        self.store.live(KeyspaceId::RAFT, self.keys.slot, self.keys.slot)
    }
}

#[test]
fn session_outlasts_the_cache_for_its_hour() {
    let mut leader = Leader::new();
    for client in 0..100 {
        leader.write(client, key(client.into(), 0));
    }
    assert!(leader.clients.sessions.len() <= 5);
    assert_eq!(leader.ask(key(0, 0)), Some(Ok(wrote(at(0, 0)))));
    leader.write(KEPT_MS - 1, key(1, 1));
    leader.sweep(KEPT_MS + 50);
    assert_eq!(leader.ask(key(1, 0)), Some(Ok(wrote(at(1, 0)))));
    assert_eq!(leader.ask(key(0, 0)), None);
}

#[test]
fn retry_after_a_long_outage_finds_its_session() {
    let mut leader = Leader::new();
    leader.write(0, key(0, 0));
    leader.sweep(9 * KEPT_MS);
    assert_eq!(leader.ask(key(0, 0)), Some(Ok(wrote(at(0, 0)))));
    leader.sweep(9 * KEPT_MS + SWEEP_DELAY_MS);
    assert_eq!(leader.ask(key(0, 0)), None);
}

#[test]
fn unapplied_sessions_stay_cached() {
    let mut clients = Clients::new(4);
    for client in 0..100 {
        remember(&mut clients, at(client, 0), key(client.into(), 0));
    }
    assert!(told(&clients, key(0, 0)).is_some());
    assert!(clients.would_grow(100) && !clients.would_grow(0));
}

#[test]
fn sweep_keeps_up_and_empties_an_idle_store() {
    let mut leader = Leader::new();
    let per_hour = 2000;
    let step_ms = KEPT_MS / per_hour;
    for n in 0..3 * per_hour {
        leader.write(n * step_ms, key(xxh3_64(&n.to_le_bytes()).into(), 0));
        leader.sweep(n * step_ms);
        assert!((n.min(per_hour)..per_hour * 3 / 2).contains(&leader.stored()), "{n}");
    }
    for step in 0..100 {
        leader.sweep(4 * KEPT_MS + step * SWEEP_PAUSE_MS);
    }
    assert_eq!(leader.stored(), 0);
}

proptest! {
    #[test]
    fn what_is_written_down_is_read_again(writes in collection::vec(any::<(u8, u8, u32)>(), 0..80)) {
        let mut clients = Clients::new(MOST);
        for (ms, (client, seq, ordinal)) in (1..).zip(writes) {
            remember(&mut clients, at(ms, ordinal), key((client % 4).into(), seq.into()));
        }
        clients.committed();
        let mut read = Clients::new(MOST);
        for (&client, session) in &clients.sessions {
            read.put(client, Session::decode(session.encode()).unwrap());
        }
        prop_assert_eq!((read.sessions, read.order, read.bytes), (clients.sessions, clients.order, clients.bytes));
    }

    #[test]
    fn nothing_that_is_read_can_do_harm(bytes in collection::vec(any::<u8>(), 0..60)) {
        let value = [&[RAFT_CLIENTS.current][..], &bytes].concat();
        if let Ok(session) = Session::decode(value.into()) {
            let mut clients = Clients::new(MOST);
            clients.put(1, session);
            let _ = clients.answer(key(1, 0), 5, 2);
        }
    }
}

#[test]
fn fingerprint_of_put_is_the_hash_of_its_encoding() {
    for len in [0, 100, 250, 5000] {
        let mut encoded = BytesMut::from(&b"\x01\x07\0\0\0\x01k"[..]);
        put_bytes(&mut encoded, &vec![3; len]);
        encoded.put_slice(b"\0\x09\0\0\0");
        let expiry = kvorum_core::Expiry::Never;
        let put = Op::Put { key: "k".into(), value: vec![3; len].into(), expiry, tag: 9 };
        assert_eq!(fingerprint(KeyspaceId(7), &put), xxh3_64(&encoded));
    }
}

#[test]
fn fingerprint_of_transaction_is_the_hash_of_its_encoding() {
    use kvorum_core::{Action, Compare, Condition, Step, Txn};

    for len in [0, 100, 250, 5000] {
        let value = Bytes::from(vec![3; len]);
        let mut txn = Txn::always(Step::new("k".into(), Action::Append(value.clone())));
        txn.compare.push(Compare { key: "k".into(), condition: Condition::Value(value) });
        txn.atomic = true;
        let mut encoded = BytesMut::from(&b"\x04\x07\0\0\0"[..]);
        crate::wire::txn::put_txn(&mut encoded, &txn);
        assert_eq!(fingerprint(KeyspaceId(7), &Op::Txn(txn)), xxh3_64(&encoded));
    }
}
