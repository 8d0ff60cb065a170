//! The role of this node in ROLE, HELLO and INFO.
//!
//! Every node takes writes, and so is a master, unless the cluster port's topology or [`sentinel`] lists it
//! as a replica. The offset of all nodes is then the metadata version: reads are linearizable on each, and clients avoid a replica at
//! offset zero.

use std::fmt::Write;
use std::sync::Arc;

use kvorum_core::{Frame, KeyspaceId};
use kvorum_node::NodeView;

use crate::call::{Call, Handled};
use crate::sentinel;
use crate::server::{Mode, Server};
use crate::topology::{Member, Topology};

pub(crate) struct Role {
    topology: Option<Arc<Topology>>,
    /// The host and port of its master.
    followed: Option<(String, u16)>,
    offset: u64,
}

impl Role {
    pub(crate) fn of(server: &Server, keyspace: KeyspaceId, node: &dyn NodeView) -> Role {
        if !server.is_cluster() {
            let followed = sentinel::followed(node).filter(|_| server.mode == Mode::Standalone);
            let cluster = followed.as_ref().and_then(|_| node.cluster());
            let offset = cluster.map_or(0, |cluster| cluster.metadata.version());
            return Role { topology: None, followed, offset };
        }
        let topology = server.topology(keyspace, node);
        let offset = topology.as_ref().map_or(0, |topology| topology.epoch());
        let role = Role { topology, followed: None, offset };
        Role { followed: role.master().map(|master| (master.host.clone(), master.port)), ..role }
    }

    pub(crate) const fn is_replica(&self) -> bool {
        self.followed.is_some()
    }

    /// The node that the cluster port lists this one as a replica of.
    pub(crate) fn master(&self) -> Option<&Member> {
        let topology = self.topology.as_ref()?;
        let master = topology.members().find(|member| member.id == topology.me())?.replica_of?;
        topology.members().find(|member| member.id == master)
    }

    fn replicas(&self) -> impl Iterator<Item = &Member> {
        self.topology
            .iter()
            .flat_map(|topology| topology.replicas(topology.me()))
            .filter(|replica| replica.live && replica.has_data)
    }

    /// Writes its fields of `INFO replication`.
    pub(crate) fn describe(&self, out: &mut String) -> std::fmt::Result {
        let offset = self.offset;
        if let Some((host, port)) = &self.followed {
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
    let offset = Frame::count(role.offset);
    let fields = if let Some((host, port)) = &role.followed {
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
                [one.host.clone(), one.port.to_string(), role.offset.to_string()].map(Into::into),
            )
        };
        vec![Frame::text("master"), offset, Frame::Array(role.replicas().map(row).collect())]
    };
    call.frame(&Frame::Array(fields))
}
