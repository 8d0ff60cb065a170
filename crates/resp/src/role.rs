//! The role of this node in ROLE, HELLO and INFO.
//!
//! Every node takes writes, and so is a master. Only the cluster port follows its topology. There the
//! offset of all nodes is the metadata version: reads are linearizable on each, and clients avoid a replica at
//! offset zero.

use std::fmt::Write;
use std::sync::Arc;

use kvorum_core::{Frame, KeyspaceId};
use kvorum_node::NodeView;

use crate::call::{Call, Handled};
use crate::sentinel;
use crate::server::{Mode, Server};
use crate::topology::{Member, Topology};

pub(crate) struct Role(Option<Arc<Topology>>);

impl Role {
    pub(crate) fn of(server: &Server, keyspace: KeyspaceId, node: &dyn NodeView) -> Role {
        Role(server.is_cluster().then(|| server.topology(keyspace, node)).flatten())
    }

    /// The node that this one is listed as a replica of.
    pub(crate) fn master(&self) -> Option<&Member> {
        let topology = self.0.as_ref()?;
        let master = topology.members().find(|member| member.id == topology.me())?.replica_of?;
        topology.members().find(|member| member.id == master)
    }

    fn replicas(&self) -> impl Iterator<Item = &Member> {
        self.0
            .iter()
            .flat_map(|topology| topology.replicas(topology.me()))
            .filter(|replica| replica.live && replica.has_data)
    }

    fn offset(&self) -> u64 {
        self.0.as_ref().map_or(0, |topology| topology.epoch())
    }

    /// Writes its fields of `INFO replication`.
    pub(crate) fn describe(&self, out: &mut String) -> std::fmt::Result {
        let offset = self.offset();
        if let Some(Member { host, port, .. }) = self.master() {
            write!(out, "role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\n")?;
            write!(out, "master_link_status:up\r\nmaster_sync_in_progress:0\r\n")?;
            write!(out, "slave_repl_offset:{offset}\r\n")?;
        } else {
            write!(out, "role:master\r\n")?;
        }
        write!(out, "connected_slaves:{}\r\n", self.replicas().count())?;
        for (at, Member { host, port, .. }) in self.replicas().enumerate() {
            write!(out, "slave{at}:ip={host},port={port},state=online,offset={offset},lag=0\r\n")?;
        }
        write!(out, "master_failover_state:no-failover\r\nmaster_repl_offset:{offset}\r\n")
    }
}

/// `ROLE`
pub(crate) fn role(call: &mut Call<'_, '_>) -> Handled {
    if call.server.mode == Mode::Sentinel {
        let names = sentinel::names(call.calls.node());
        let names = Frame::bulks(names.split_whitespace().map(|name| name.to_owned().into()));
        return call.frame(&Frame::Array(vec![Frame::text("sentinel"), names]));
    }
    let role = Role::of(call.server, call.client.keyspace, call.calls.node());
    let offset = Frame::count(role.offset());
    let fields = if let Some(Member { host, port, .. }) = role.master() {
        vec![
            Frame::text("slave"),
            Frame::Bulk(host.clone().into()),
            Frame::count(*port),
            Frame::text("connected"),
            offset,
        ]
    } else {
        let row = |one: &Member| {
            Frame::bulks(
                [one.host.clone(), one.port.to_string(), role.offset().to_string()].map(Into::into),
            )
        };
        vec![Frame::text("master"), offset, Frame::Array(role.replicas().map(row).collect())]
    };
    call.frame(&Frame::Array(fields))
}
