//! Keyspaces that a restore has replaced.

use kvorum_core::{Error, Hlc, Keyspace, Layout, Load, Mode, Mono, Op, Slot, WriteBatch};

use super::world::{get, layout, put, request};
use crate::admission::route;

#[test]
fn retired_keyspace_rejects_client_writes() {
    let mut parts = layout(3, 1).to_parts();
    parts.keyspaces[0].name = format!("{}2", Keyspace::RETIRED);
    parts.keyspaces[0].mode = Mode::Strong;
    let layout = Layout::from_parts(parts).unwrap();
    let admit = |op| route(&request(op, Mono(1)), None, &layout, Mono(0));
    assert!(matches!(admit(put("k", "v")), Err(Error::NotServing(_))));
    let barrier = Load { slot: Slot::default(), floor: Hlc(0), batch: WriteBatch::default() };
    assert!(admit(get("k")).is_ok() && admit(Op::Load(Box::new(barrier))).is_ok());
}
