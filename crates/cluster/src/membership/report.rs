//! The report that each node gossips about itself: addresses, health, load and votes.
//!
//! | length | what |
//! |---|---|
//! | 1 | format version, 4 |
//! | 4, 8 | node, and its incarnation (start number, renewals) |
//! | 8 | number of the report, counted by the process |
//! | 2 + n, 2 + n | name and host, each behind its length |
//! | 6 × 2 | ports: RESP, gRPC, HTTP, peer, gossip, Redis Cluster |
//! | 1, 4 | disk in use, in percent; wait of requests, in microseconds |
//! | 8 | layout version |
//! | 1, or 5 | whether it knows how far the clocks of a majority are ahead, and that in milliseconds |
//! | 2 | flags: bit 0 serving, 1 rebuilding, 2 disk full, 3 disk slow, 4 index full |
//! | 2 + n × 8 | statistics ([`Load`]) behind their number; those of a later release are passed over |
//! | 2 + n × 4 | the nodes it votes down, behind their number |

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::NodeId;
use kvorum_core::codec::{DecodeError, Reader, put_list, put_node, put_optional, put_text};

use super::incarnation::Incarnation;
use super::swim::KnownNodes;

/// The version of the format.
const FORMAT: u8 = 4;
/// The longest name or host in a report, in bytes.
const MAX_TEXT: usize = 253;
/// How many nodes a report can vote down. Of more than these the rest stay suspect.
pub(super) const MAX_VOTES: usize = 64;

/// A node's advertised addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The name of the node.
    pub name: String,
    /// The host, as others name it.
    pub host: String,
    /// The ports of RESP, gRPC, HTTP, peer streams, gossip and Redis Cluster, in this order.
    pub ports: [u16; 6],
}

/// A node's self-reported health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// How much of its disk space is used, in percent.
    pub disk_percent: u8,
    /// How long requests wait for their turn, in microseconds.
    pub queue_delay_us: u32,
    /// The version of its layout.
    pub layout: u64,
    /// How far a majority's clocks are ahead of its own, in milliseconds, if it knows.
    pub clock_ahead_ms: Option<i32>,
    /// Whether it serves requests.
    pub serving: bool,
    /// Whether it is rebuilding partitions.
    pub rebuilding: bool,
    /// Whether its disk is full.
    pub disk_full: bool,
    /// Whether its disk is too slow for a leader.
    pub disk_slow: bool,
    /// Whether its index has taken all memory that it may, and no engine can take from it.
    pub index_full: bool,
    /// Its load and resource usage.
    pub load: Load,
}

/// A node's self-reported load and resource usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Reads of clients per second.
    pub reads: u64,
    /// Writes of clients per second.
    pub writes: u64,
    /// How many of them per second failed through no fault of the client.
    pub failures: u64,
    /// Half of the requests of the last seconds took at most so long, in microseconds.
    pub median_us: u64,
    /// All but one of a hundred took at most so long, in microseconds.
    pub p99_us: u64,
    /// Live keys on the node: every replica counts.
    pub keys: u64,
    /// Memory of the process, in bytes; zero where the system does not tell.
    pub memory_bytes: u64,
    /// CPU usage in percent of one core; may exceed 100.
    pub cpu_percent: u64,
    /// Disk space used, in bytes.
    pub disk_bytes: u64,
    /// Partitions that are still copied from other nodes.
    pub rebuilding: u64,
    /// When the process started, in seconds since 1970.
    pub started_s: u64,
    /// How often the node has started with its data.
    pub starts: u64,
    /// The limit set for its disk space in bytes, if that leaves less room than the disk has; zero
    /// otherwise.
    pub disk_limit_bytes: u64,
    /// The limit of its index, in bytes.
    pub index_limit_bytes: u64,
}

/// How many statistics a [`Load`] has.
const STATISTICS: usize = 14;

impl Load {
    /// All statistics in wire order. New ones come last.
    const fn statistics(&self) -> [u64; STATISTICS] {
        let Load { reads, writes, failures, median_us, p99_us, keys, .. } = *self;
        let Load { memory_bytes, cpu_percent, disk_bytes, rebuilding, started_s, starts, .. } =
            *self;
        let Load { disk_limit_bytes, index_limit_bytes, .. } = *self;
        [
            reads,
            writes,
            failures,
            median_us,
            p99_us,
            keys,
            memory_bytes,
            cpu_percent,
            disk_bytes,
            rebuilding,
            started_s,
            starts,
            disk_limit_bytes,
            index_limit_bytes,
        ]
    }

    /// The load with these statistics; missing ones are zero.
    fn of(statistics: &[u64]) -> Load {
        let mut statistics = statistics.iter().copied();
        let mut next = || statistics.next().unwrap_or_default();
        Load {
            reads: next(),
            writes: next(),
            failures: next(),
            median_us: next(),
            p99_us: next(),
            keys: next(),
            memory_bytes: next(),
            cpu_percent: next(),
            disk_bytes: next(),
            rebuilding: next(),
            started_s: next(),
            starts: next(),
            disk_limit_bytes: next(),
            index_limit_bytes: next(),
        }
    }
}

impl HealthReport {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.disk_percent);
        out.put_u32_le(self.queue_delay_us);
        out.put_u64_le(self.layout);
        put_optional(out, self.clock_ahead_ms.as_ref(), |out, ahead| out.put_i32_le(*ahead));
        let HealthReport { serving, rebuilding, disk_full, disk_slow, index_full, .. } = *self;
        let flags = [serving, rebuilding, disk_full, disk_slow, index_full];
        let bits = flags.into_iter().rev().fold(0, |bits, flag| bits << 1 | u16::from(flag));
        out.put_u16_le(bits);
        put_list(out, &self.load.statistics(), |out, figure| out.put_u64_le(*figure));
    }

    pub(crate) fn take(reader: &mut Reader) -> Result<HealthReport, DecodeError> {
        let mut health = HealthReport {
            disk_percent: reader.u8()?,
            queue_delay_us: reader.u32()?,
            layout: reader.u64()?,
            clock_ahead_ms: reader.optional(|reader| Ok(reader.u32()?.cast_signed()))?,
            ..HealthReport::default()
        };
        // Flags of a later release mean nothing here.
        let bits = reader.u16()?;
        let HealthReport { serving, rebuilding, disk_full, disk_slow, index_full, .. } =
            &mut health;
        let flags = [serving, rebuilding, disk_full, disk_slow, index_full];
        for (at, flag) in flags.into_iter().enumerate() {
            *flag = bits >> at & 1 == 1;
        }
        health.load = Load::of(&reader.list(Reader::u64)?);
        Ok(health)
    }
}

/// One version of a node's gossiped state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    /// Counts the reports of a process.
    pub(super) number: u64,
    pub(super) addresses: Addresses,
    pub(super) health: HealthReport,
    /// The nodes that it votes down: it has asked them in vain. Sorted.
    pub(super) down: Vec<NodeId>,
}

impl Report {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        put_node(&mut out, self.node);
        out.put_u32_le(self.incarnation.start);
        out.put_u32_le(self.incarnation.renewal);
        out.put_u64_le(self.number);
        put_text(&mut out, &self.addresses.name);
        put_text(&mut out, &self.addresses.host);
        for port in self.addresses.ports {
            out.put_u16_le(port);
        }
        self.health.put(&mut out);
        put_list(&mut out, &self.down, |out, node| put_node(out, *node));
        out.freeze()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Report, DecodeError> {
        let mut reader = Reader(Bytes::copy_from_slice(bytes));
        if reader.u8()? != FORMAT {
            return Err(DecodeError("unknown format version"));
        }
        let node = reader.node()?;
        let incarnation = Incarnation { start: reader.u32()?, renewal: reader.u32()? };
        let number = reader.u64()?;
        let addresses = Addresses {
            name: text(&mut reader)?,
            host: text(&mut reader)?,
            ports: [
                reader.u16()?,
                reader.u16()?,
                reader.u16()?,
                reader.u16()?,
                reader.u16()?,
                reader.u16()?,
            ],
        };
        let health = HealthReport::take(&mut reader)?;
        let down = reader.list(Reader::node)?;
        reader.end()?;
        if down.len() > MAX_VOTES {
            return Err(DecodeError("a report votes too many nodes down"));
        }
        Ok(Report { node, incarnation, number, addresses, health, down })
    }
}

fn text(reader: &mut Reader) -> Result<String, DecodeError> {
    let text = reader.text()?;
    if text.len() <= MAX_TEXT { Ok(text) } else { Err(DecodeError("a name is too long")) }
}

/// The latest report of every other node.
#[derive(Debug, Default)]
pub(super) struct ReportTable {
    reports: BTreeMap<NodeId, Report>,
    /// The nodes whose addresses are new or have changed.
    moved: Vec<NodeId>,
}

impl ReportTable {
    pub(super) fn get(&self, node: NodeId) -> Option<&Report> {
        self.reports.get(&node)
    }

    pub(super) fn take_moved(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.moved)
    }

    /// Takes a report; whether it is news.
    fn take(&mut self, report: Report) -> bool {
        let old = self.reports.get(&report.node);
        let at = |report: &Report| (report.incarnation.start, report.number);
        if old.is_some_and(|old| at(old) >= at(&report)) {
            return false;
        }
        if old.is_none_or(|old| old.addresses != report.addresses) {
            self.moved.push(report.node);
        }
        self.reports.insert(report.node, report);
        true
    }
}

/// Stores the reports that are piggybacked on SWIM messages.
#[derive(Debug)]
pub(super) struct ReportHandler {
    pub(super) me: NodeId,
    pub(super) nodes: KnownNodes,
    pub(super) table: Rc<RefCell<ReportTable>>,
}

/// The broadcast key of a report: a newer one replaces an older one that is still spreading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReportKey(NodeId);

impl foca::Invalidates for ReportKey {
    fn invalidates(&self, other: &ReportKey) -> bool {
        self == other
    }
}

impl<T> foca::BroadcastHandler<T> for ReportHandler {
    type Key = ReportKey;
    type Error = DecodeError;

    fn receive_item(
        &mut self,
        data: &[u8],
        sender: Option<&T>,
    ) -> Result<Option<ReportKey>, DecodeError> {
        let report = Report::decode(data)?;
        let author = ReportKey(report.node);
        if sender.is_none() {
            return Ok(Some(author));
        }
        if !self.nodes.borrow().contains(&report.node) {
            return Err(DecodeError("report from an unknown node"));
        }
        let news = report.node != self.me && self.table.borrow_mut().take(report);
        Ok(news.then_some(author))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(number: u64) -> Report {
        Report {
            node: NodeId::new(2).unwrap(),
            incarnation: Incarnation { start: 4, renewal: 1 },
            number,
            addresses: Addresses {
                name: "node-2".to_owned(),
                host: "::1".to_owned(),
                ports: [1, 2, 3, 4, 5, 65535],
            },
            health: HealthReport {
                disk_percent: 55,
                queue_delay_us: 900,
                layout: 3,
                clock_ahead_ms: Some(-7),
                rebuilding: true,
                disk_slow: true,
                load: Load::of(&[1, 2, 3, 4, 5, 6, 7 << 40, 8, 9, 10, 11, 12]),
                ..HealthReport::default()
            },
            down: vec![NodeId::new(1).unwrap(), NodeId::new(3).unwrap()],
        }
    }

    #[test]
    fn a_report_is_read_as_it_was_written() {
        for report in
            [report(9), Report { health: HealthReport::default(), down: Vec::new(), ..report(1) }]
        {
            let bytes = report.encode();
            assert_eq!(Report::decode(&bytes), Ok(report));
            for len in 0..bytes.len() {
                assert!(Report::decode(&bytes[..len]).is_err());
            }
            assert!(Report::decode(&[&bytes[..], &[0]].concat()).is_err());
        }
    }

    #[test]
    fn extra_statistics_ignored_and_missing_ones_zero() {
        let load = report(1).health.load;
        let later = [&load.statistics()[..], &[99]].concat();
        assert_eq!((Load::of(&later), load.starts), (load, 12));
        assert_eq!(Load::of(&[3]), Load { reads: 3, ..Load::default() });
    }

    #[test]
    fn the_longest_report_fits_beside_a_header() {
        let longest = Report {
            addresses: Addresses { name: "n".repeat(63), host: "h".repeat(253), ports: [1; 6] },
            down: (1..=64).map(|n| NodeId::new(n).unwrap()).collect(),
            ..report(1)
        };
        assert!(longest.encode().len() <= 800, "{}", longest.encode().len());
        let bytes = longest.encode().len();
        assert!(bytes <= super::super::datagram::MAX_CONTENT * 2 / 3, "{bytes}");
    }

    #[test]
    fn the_latest_report_counts() {
        let mut table = ReportTable::default();
        assert!(table.take(report(2)) && !table.take(report(2)) && !table.take(report(1)));
        assert_eq!(table.take_moved(), [NodeId::new(2).unwrap()]);
        assert!(table.take(report(3)) && table.take_moved().is_empty());
        let restarted = Report { incarnation: Incarnation::of_start(5), ..report(1) };
        assert!(table.take(restarted) && !table.take(report(4)));
    }
}
