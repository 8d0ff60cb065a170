//! Validation across settings.

use kvorum_core::{counted, limits};

use crate::{Config, ConfigError, parse};

impl Config {
    /// Checks what no setting can tell alone.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.check_ports()?;
        self.check_addresses()?;
        self.check_nodes()?;
        self.users.check(self.is_gateway() || !self.seeds().is_empty())?;
        self.check_sizes()
    }

    fn check_sizes(&self) -> Result<(), ConfigError> {
        // With the longest key and what the log adds to both.
        let segment_floor = 4 * (self.max_value + 2 * limits::MAX_KEY as u64);
        if self.segment_size < segment_floor {
            let why = format!(
                "segment_size is {} and max_value {}: a value and its key must fit in a quarter \
                 of a segment",
                parse::in_units(self.segment_size),
                parse::in_units(self.max_value)
            );
            let enough = parse::in_units(segment_floor.next_power_of_two());
            return Err(ConfigError::unless(why, "segment_size", &enough));
        }
        let disk_floor = 8 * self.segment_size;
        if self.max_disk != 0 && self.max_disk < disk_floor {
            let floor = parse::in_units(disk_floor);
            let why = format!(
                "max_disk is {} and segment_size {}: a store needs room for eight segments, {floor}",
                parse::in_units(self.max_disk),
                parse::in_units(self.segment_size),
            );
            return Err(ConfigError::unless(why, "max_disk", &floor));
        }
        Ok(())
    }

    fn check_ports(&self) -> Result<(), ConfigError> {
        let mut ports = vec![
            ("resp_port", self.resp_port),
            ("grpc_port", self.grpc_port),
            ("http_port", self.http_port),
            ("peer_port", self.peer_port),
        ];
        ports.extend(self.resp_cluster_port.map(|port| ("resp_cluster_port", port)));
        ports.extend(self.resp_sentinel_port.map(|port| ("resp_sentinel_port", port)));
        ports.extend(self.users.json_port.map(|port| ("legacy_json_port", port)));
        for (at, (name, port)) in ports.iter().enumerate() {
            if let Some((other, _)) = ports.iter().take(at).find(|(_, taken)| taken == port) {
                let why = format!("{other} and {name} are both {port}");
                let free =
                    (*port..=u16::MAX).find(|free| ports.iter().all(|(_, port)| port != free));
                return Err(ConfigError::unless(why, name, &free.unwrap_or(*port)));
            }
        }
        Ok(())
    }

    fn check_addresses(&self) -> Result<(), ConfigError> {
        self.check_protection()?;
        if self.advertise_host().is_empty() {
            return Err(ConfigError::together(format!(
                "bind is {}, which cannot be advertised: set advertise_host",
                self.bind
            )));
        }
        Ok(())
    }

    fn check_nodes(&self) -> Result<(), ConfigError> {
        if !self.seeds().is_empty() {
            return Ok(());
        }
        // The list may or may not name this node itself.
        let listed = self.listed().len();
        if self.is_gateway() && listed == 0 {
            let text =
                "weight is 0 without peers or join: a gateway needs the nodes of its cluster";
            return Err(ConfigError::together(text.to_owned()));
        }
        if let Some(total) = self.total_nodes {
            let total = usize::try_from(total).unwrap_or(usize::MAX);
            if total != listed && total != listed + 1 {
                let why = format!(
                    "total_nodes is {total}, but the list of peers names {}",
                    counted(listed, "node")
                );
                return Err(ConfigError::together(why));
            }
        }
        let nodes = listed + usize::from(!self.listed().iter().any(|peer| self.is_named_by(peer)));
        if let Some(factor) = self.replication_factor.filter(|rf| usize::from(*rf) > nodes) {
            let why = format!(
                "replication_factor is {factor}, but with this list of peers the cluster has at \
                 most {}",
                counted(nodes, "node")
            );
            return Err(ConfigError::together(why));
        }
        Ok(())
    }
}
