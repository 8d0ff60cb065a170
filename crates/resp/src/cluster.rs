//! CLUSTER and ASKING, in the formats of redis-server.

use std::iter::once;
use std::sync::Arc;

use kvorum_core::{SLOTS, Slot};

use crate::call::{Call, Handled, Step};
use crate::encoder::Encoder;
use crate::error::ErrorReply;
use crate::isolation::Reach;
use crate::role::Role;
use crate::scan;
use crate::topology::{Member, Topology, redis_id};

/// `ASKING`: has no effect, because no node replies with ASK.
pub(crate) fn asking(call: &mut Call<'_, '_>) -> Handled {
    call.require_cluster()?;
    call.simple("OK")
}

/// `CLUSTER INFO`
pub(crate) fn info(call: &mut Call<'_, '_>) -> Handled {
    let topology = call.topology()?;
    let known = topology.members().count();
    let size = topology.masters().count();
    let epoch = topology.epoch();
    let state = if is_down(call) { "fail" } else { "ok" };
    call.reply.text(&format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{known}\r\n\
         cluster_size:{size}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n"
    ));
    Ok(Step::Replied)
}

/// `CLUSTER MYID`
pub(crate) fn myid(call: &mut Call<'_, '_>) -> Handled {
    let me = call.topology()?.me();
    call.reply.bulk(redis_id(me).as_bytes());
    Ok(Step::Replied)
}

/// `CLUSTER MYSHARDID`: a shard has the id of its master.
pub(crate) fn myshardid(call: &mut Call<'_, '_>) -> Handled {
    let me = call.topology()?.me();
    let role = Role::of(call.server, call.client.keyspace, call.calls.node());
    call.reply.bulk(redis_id(role.master().map_or(me, |master| master.id)).as_bytes());
    Ok(Step::Replied)
}

/// `CLUSTER KEYSLOT key`
pub(crate) fn keyslot(call: &mut Call<'_, '_>) -> Handled {
    call.require_cluster()?;
    call.reply.integer(Slot::of(call.arg(2)).get().into());
    Ok(Step::Replied)
}

/// `CLUSTER LINKS`: empty, because there is no Redis cluster bus.
pub(crate) fn links(call: &mut Call<'_, '_>) -> Handled {
    call.require_cluster()?;
    call.reply.array(0);
    Ok(Step::Replied)
}

/// `CLUSTER COUNTKEYSINSLOT slot`
pub(crate) fn count_keys(call: &mut Call<'_, '_>) -> Handled {
    let slot = slot_argument(call)?.ok_or_else(|| ErrorReply::err("Invalid slot"))?;
    scan::one_slot(call, slot, None)
}

/// `CLUSTER GETKEYSINSLOT slot count`
pub(crate) fn get_keys(call: &mut Call<'_, '_>) -> Handled {
    let arguments = slot_argument(call)?.zip(usize::try_from(call.integer(3)?).ok());
    let (slot, count) =
        arguments.ok_or_else(|| ErrorReply::err("Invalid slot or number of keys"))?;
    scan::one_slot(call, slot, Some(count))
}

/// `CLUSTER SLOTS`
pub(crate) fn slots(call: &mut Call<'_, '_>) -> Handled {
    let topology = trusted_topology(call)?;
    // Clients replace the addresses that they know with this list. A node without a majority may itself be
    // the one that is cut off, so it leaves nobody out.
    let lists_all =
        2 * topology.members().filter(|member| member.live).count() <= topology.members().count();
    let out = &mut *call.reply;
    let mut ranges: Vec<_> = topology
        .masters()
        .flat_map(|master| master.slots.ranges().iter().map(move |range| (range, master)))
        .collect();
    ranges.sort_unstable_by_key(|(range, _)| *range.start());
    out.array(ranges.len());
    for (range, master) in ranges {
        let replicas = || topology.replicas(master.id).filter(|replica| replica.live || lists_all);
        out.array(3 + replicas().count());
        out.integer((*range.start()).into());
        out.integer((*range.end()).into());
        for member in once(master).chain(replicas()) {
            out.array(4);
            out.bulk(member.host.as_bytes());
            out.integer(member.port.into());
            out.bulk(redis_id(member.id).as_bytes());
            out.map(0);
        }
    }
    Ok(Step::Replied)
}

/// `CLUSTER SHARDS`
pub(crate) fn shards(call: &mut Call<'_, '_>) -> Handled {
    let tls = call.calls.node().status().certificate_until_s.is_some();
    let topology = trusted_topology(call)?;
    let out = &mut *call.reply;
    out.array(topology.masters().count());
    for master in topology.masters() {
        out.map(2);
        out.bulk(b"slots");
        out.array(2 * master.slots.ranges().len());
        for range in master.slots.ranges() {
            out.integer((*range.start()).into());
            out.integer((*range.end()).into());
        }
        out.bulk(b"nodes");
        out.array(1 + topology.replicas(master.id).count());
        for member in once(master).chain(topology.replicas(master.id)) {
            shard_node(member, tls, topology.epoch(), out);
        }
    }
    Ok(Step::Replied)
}

/// `CLUSTER NODES`
pub(crate) fn nodes(call: &mut Call<'_, '_>) -> Handled {
    let topology = trusted_topology(call)?;
    let lines: String = topology.members().map(|member| line(member, &topology) + "\n").collect();
    call.reply.text(&lines);
    Ok(Step::Replied)
}

/// `CLUSTER REPLICAS id`
pub(crate) fn replicas(call: &mut Call<'_, '_>) -> Handled {
    let topology = call.topology()?;
    let id = String::from_utf8_lossy(call.arg(2));
    let master = topology.members().find(|member| redis_id(member.id) == id);
    let master = master.ok_or_else(|| ErrorReply::err(format!("Unknown node {id:.128}")))?;
    if !master.is_master() {
        return Err(ErrorReply::err("The specified node is not a master"));
    }
    call.reply.array(topology.replicas(master.id).count());
    for replica in topology.replicas(master.id) {
        call.reply.bulk(line(replica, &topology).as_bytes());
    }
    Ok(Step::Replied)
}

/// A keyspace with few replicas may have its quorums among a minority of the members.
fn is_down(call: &Call<'_, '_>) -> bool {
    let node = call.calls.node();
    let has_quorum = || {
        node.layout().is_some_and(|layout| {
            let status = node.status();
            let reach = Reach::new(&status, &layout);
            layout.partitions(call.client.keyspace).any(|partition| reach.has_quorum(partition))
        })
    };
    call.server.isolation.lasts() && call.client.is_strong(node) && !has_quorum()
}

/// A node that is cut off would name itself for every slot. After an error, clients ask another.
fn trusted_topology(call: &Call<'_, '_>) -> Result<Arc<Topology>, ErrorReply> {
    let topology = call.topology()?;
    if is_down(call) {
        return Err(ErrorReply::new(
            "CLUSTERDOWN",
            "this node does not reach a majority; nothing was executed",
        ));
    }
    Ok(topology)
}

fn slot_argument(call: &Call<'_, '_>) -> Result<Option<Slot>, ErrorReply> {
    call.require_cluster()?;
    Ok(u16::try_from(call.integer(2)?).ok().and_then(Slot::new))
}

fn shard_node(member: &Member, tls: bool, offset: u64, out: &mut Encoder) {
    let texts = [
        ("id", &*redis_id(member.id)),
        ("ip", &member.host),
        ("endpoint", &member.host),
        ("role", if member.is_master() { "master" } else { "replica" }),
        ("health", if member.live || member.is_master() { "online" } else { "fail" }),
    ];
    let numbers = [
        (if tls { "tls-port" } else { "port" }, member.port.into()),
        ("replication-offset", offset),
    ];
    out.map(texts.len() + numbers.len());
    for (name, text) in texts {
        out.bulk(name.as_bytes());
        out.bulk(text.as_bytes());
    }
    for (name, number) in numbers {
        out.bulk(name.as_bytes());
        out.count(number);
    }
}

/// A line of `CLUSTER NODES`.
fn line(member: &Member, topology: &Topology) -> String {
    let Member { id, host, port, .. } = member;
    let role = if member.is_master() { "master" } else { "slave" };
    let (flags, link) = match member.live {
        _ if *id == topology.me() => (format!("myself,{role}"), "connected"),
        true => (role.to_owned(), "connected"),
        false => (format!("{role},fail"), "disconnected"),
    };
    let master = member.replica_of.map_or_else(|| "-".to_owned(), redis_id);
    let ranges = member.slots.ranges().iter();
    let slots: String = ranges.map(|range| format!(" {}-{}", range.start(), range.end())).collect();
    let id = redis_id(*id);
    let epoch = topology.epoch();
    format!("{id} {host}:{port}@0 {flags} {master} 0 0 {epoch} {link}{slots}")
}
