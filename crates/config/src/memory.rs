//! Memory defaults that fit the machine, and the limit of the process's cgroup.

use std::fs;
use std::path::Path;

use crate::Config;

const MIB: u64 = 1 << 20;

/// The lowest memory limit of this process's cgroup and its ancestors, in bytes.
pub(crate) fn cgroup_limit() -> Option<u64> {
    limit_of(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
}

/// The memory of the machine, in bytes.
pub(crate) fn physical() -> Option<u64> {
    let info = fs::read_to_string("/proc/meminfo").ok()?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// `groups` has the format of `/proc/PID/cgroup`, and the hierarchies are mounted under `root`.
///
/// A container without a cgroup namespace sees its path on the host, but has only its own group
/// mounted. The walk to the root finds that one too.
fn limit_of(groups: &str, root: &Path) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (_, membership) = line.split_once(':')?;
        let (controllers, group) = membership.split_once(':')?;
        let (mount, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |group: &Path| fs::read_to_string(mount.join(group).join(file)).ok();
        let ancestors = Path::new(group.trim_start_matches('/')).ancestors();
        ancestors.filter_map(|group| read(group)?.trim().parse::<u64>().ok()).min()
    });
    limits.min()
}

impl Config {
    /// Lowers the defaults to their shares of `limit`. The rest is for queues, logs and connections.
    pub(crate) fn fit_defaults(&mut self, limit: u64) {
        let share = |divisor: u64| (limit / divisor / MIB).max(1) * MIB;
        self.index_limit = self.index_limit.min(share(3));
        self.client_buffer_limit = self.client_buffer_limit.min(share(8));
        self.value_cache = self.value_cache.min(share(16));
    }

    /// Raises the default of an index in memory. A machine may have other work, so the index gets less of it
    /// than of a container.
    pub(crate) fn grow_index_limit(&mut self, cgroup: Option<u64>, machine: u64) {
        let share = (machine / 4).min(cgroup.unwrap_or(u64::MAX) / 3);
        self.index_limit = self.index_limit.max(share / MIB * MIB);
    }

    /// Lowers the default that any client can use up, and that therefore also follows the machine.
    pub(crate) fn fit_request_memory(&mut self, limit: u64) {
        self.request_memory = self.request_memory.min((limit / 3 / MIB).max(1) * MIB);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Inputs;

    fn limit_with(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        limit_of(groups, root.path())
    }

    #[test]
    fn lowest_cgroup_ancestor_limit_applies() {
        assert_eq!(limit_with("0::/\n", &[("memory.max", "1024\n")]), Some(1024));
        assert_eq!(limit_with("0::/\n", &[("memory.max", "max\n")]), None);
        let nested =
            [("a/memory.max", "512\n"), ("a/b:c/memory.max", "max\n"), ("d/memory.max", "1")];
        assert_eq!(limit_with("0::/a/b:c\n", &nested), Some(512));
        let docker_v1 = "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n0::/\n";
        assert_eq!(limit_with(docker_v1, &[("memory/memory.limit_in_bytes", "256\n")]), Some(256));
    }

    #[test]
    fn request_memory_follows_container_and_machine() {
        let in_mib = |memory_limit, physical_memory| {
            let given = Inputs { memory_limit, physical_memory, ..Inputs::default() };
            Config::load(&given).unwrap().request_memory / MIB
        };
        assert_eq!(in_mib(Some(1 << 30), Some(64 << 30)), 341);
        assert_eq!(in_mib(None, Some(3 << 30)), 1024);
        assert_eq!(in_mib(None, Some(64 << 30)), 2048);
    }

    #[test]
    fn index_in_memory_follows_container_and_machine() {
        let in_mib = |memory_limit, gib: u64, engine: &str| {
            let flags = vec![("engine".into(), engine.into())];
            let physical_memory = Some(gib << 30);
            let given = Inputs { flags, memory_limit, physical_memory, ..Inputs::default() };
            Config::load(&given).unwrap().index_limit / MIB
        };
        assert_eq!([1, 4, 64].map(|gib| in_mib(None, gib, "log")), [341, 1024, 16_384]);
        assert_eq!(in_mib(Some(12 << 30), 64, "log"), 4096);
        assert_eq!(in_mib(None, 64, "redb"), 1024);
    }

    #[test]
    fn request_memory_follows_max_strong_value() {
        let in_mib = |physical_memory| {
            let flags = vec![("max_strong_value".into(), "512MiB".into())];
            let given = Inputs { flags, physical_memory, ..Inputs::default() };
            Config::load(&given).unwrap().request_memory / MIB
        };
        assert_eq!(in_mib(Some(64 << 30)), 4096);
        assert_eq!(in_mib(Some(9 << 30)), 3072);
    }

    #[test]
    fn limit_lowers_defaults_not_explicit_settings() {
        let in_mib = |limit: u64, flags: &[(&str, &str)]| {
            let flags = flags.iter().map(|&(name, text)| (name.into(), text.into())).collect();
            let given = Inputs { flags, memory_limit: Some(limit), ..Inputs::default() };
            let config = Config::load(&given).unwrap();
            [config.index_limit, config.client_buffer_limit, config.value_cache].map(|it| it / MIB)
        };
        assert_eq!(in_mib(1 << 30, &[]), [341, 128, 64]);
        assert_eq!(in_mib(500_000_000, &[("index_limit", "2GiB")]), [2048, 59, 29]);
        assert_eq!(in_mib(u64::MAX, &[]), [1024, 256, 64]);
    }
}
