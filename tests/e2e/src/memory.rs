//! Processes that share a limited amount of memory, to run out of it.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio, id};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::process::Process;

/// Where the kernel keeps groups of processes whose memory it counts (version 1 of its interface).
const GROUPS: &str = "/sys/fs/cgroup/memory";

/// Joins the group whose list of processes is the first argument, and becomes the rest: the first that
/// the kernel kills when memory runs out.
const JOIN: &str = r#"echo 1000 >/proc/self/oom_score_adj && echo $$ >"$0" && exec "$@""#;

/// Takes as many bytes of memory as the first argument says, and is not the first to be killed.
const TAKE: &str =
    r#"echo 0 >/proc/self/oom_score_adj && head -c "$0" /dev/zero | tail -c "$0" >/dev/null"#;

/// How much the limit is above what is used when memory runs out, in bytes.
const LEFT: u64 = 16 << 20;

/// A group of processes. All must have ended when it is dropped.
#[derive(Debug)]
pub struct MemoryGroup {
    path: PathBuf,
}

impl MemoryGroup {
    /// An empty one inside the group of this process, whose limits still hold; nothing if this process may not make any.
    #[must_use]
    pub fn new() -> Option<MemoryGroup> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let (_, own) = groups.lines().find_map(|line| line.split_once(":memory:/"))?;
        // A container has only its own group mounted.
        let own = Some(PathBuf::from(GROUPS).join(own)).filter(|own| own.exists());
        let path =
            own.unwrap_or_else(|| GROUPS.into()).join(format!("kvorum-e2e-{}-{number}", id()));
        fs::create_dir(&path).ok()?;
        Some(MemoryGroup { path })
    }

    /// What stands before a command that is to run in the group.
    #[must_use]
    pub fn lead(&self) -> [String; 4] {
        let members = self.path.join("cgroup.procs");
        ["sh".into(), "-c".into(), JOIN.into(), members.display().to_string()]
    }

    /// Caps the memory of the group.
    ///
    /// # Panics
    /// The kernel takes no limit.
    pub fn cap(&self, bytes: u64) {
        // Where the kernel may move memory to a disk, it shall not. It refuses that where there is none.
        let _ = fs::write(self.path.join("memory.swappiness"), "0");
        fs::write(self.path.join("memory.limit_in_bytes"), bytes.to_string())
            .expect("the group takes a limit");
    }

    /// Another process takes all memory that is left, so that the kernel kills one of the group.
    ///
    /// # Panics
    /// The kernel does not tell how much is used, or takes no limit.
    pub fn run_out(&self) {
        let told = fs::read_to_string(self.path.join("memory.stat")).expect("the kernel counts");
        let used = told.lines().find_map(|line| line.strip_prefix("rss ")?.parse::<u64>().ok());
        let limit = used.expect("memory is used") + LEFT;
        // What is more than that are pages of files, which the kernel can do without.
        self.cap(limit);
        let take = ["sh", "-c", TAKE, &(2 * LEFT).to_string()];
        let [program, arguments @ ..] = self.lead();
        let mut command = Command::new(program);
        command.args(arguments).args(take).stderr(Stdio::null());
        Process::start(&mut command).wait();
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        // One that is not empty stays until the machine ends, and costs nothing.
        let _ = fs::remove_dir(&self.path);
    }
}
