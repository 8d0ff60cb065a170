//! Runs this program under callgrind, and reads the profiles.

use std::process::{self, Child, Command, Stdio};
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

/// The functions through which Rust gets memory. Lua's allocator calls them too.
const ALLOCATORS: [&str; 3] = ["__rust_alloc", "__rust_alloc_zeroed", "__rust_realloc"];

/// Tells the program that [`Run`] has started it.
const IS_RUN: &str = "KVORUM_COSTS_RUN";

/// The counts of one call of [`counted`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) instructions: u64,
    pub(crate) allocations: u64,
}

/// Must directly precede [`counted`]. Callgrind is off until then, since it would slow the setup down
/// tenfold, and add its calls to those that are counted.
pub(crate) fn instrument() -> Result<()> {
    if env::var_os(IS_RUN).is_none() {
        return Ok(());
    }
    let mut request = Command::new("vgdb")
        .arg(format!("--pid={}", process::id()))
        .args(["--max-invoke-ms=0", "instrumentation", "on"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("running vgdb")?;
    // Valgrind takes requests only while the program computes.
    while request.try_wait()?.is_none() {}
    ensure!(request.wait()?.success(), "vgdb could not turn callgrind on");
    Ok(())
}

/// Callgrind counts what happens in here, and writes a profile at the end.
#[inline(never)]
pub(crate) fn counted(work: &mut dyn FnMut() -> Result<()>) -> Result<()> {
    work().context("while counting")
}

/// Within [`counted`], it leaves out what happens in here: the work of the kernel and the disk.
#[inline(never)]
pub(crate) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    std::hint::black_box(work())
}

/// A process under callgrind.
pub(crate) struct Run {
    child: Child,
    directory: TempDir,
}

impl Run {
    pub(crate) fn start(arguments: &[&str]) -> Result<Run> {
        let directory = tempfile::tempdir()?;
        let counted = format!("{}::counted", module_path!());
        let child = Command::new("valgrind")
            .args(["--tool=callgrind", "--quiet", "--compress-strings=no"])
            .args(["--instr-atstart=no", "--collect-atstart=no"])
            .arg(format!("--callgrind-out-file={}/profile", directory.path().display()))
            // Callgrind confuses two patterns that begin alike.
            .arg("--toggle-collect=*::uncounted")
            .args(["toggle-collect", "dump-after"].map(|it| format!("--{it}={counted}")))
            .arg(env::current_exe()?)
            .args(arguments)
            .env(IS_RUN, "1")
            // Otherwise the allocator returns memory to the system by the real clock.
            .env("MIMALLOC_PURGE_DELAY", "-1")
            .stdout(Stdio::piped())
            .spawn()
            .context("running valgrind (Debian: apt-get install valgrind)")?;
        Ok(Run { child, directory })
    }

    /// Returns the program's output and its profile.
    pub(crate) fn finish(self) -> Result<(String, Profile)> {
        let output = self.child.wait_with_output()?;
        ensure!(output.status.success(), "the run under callgrind failed");
        let profile = fs::read_to_string(self.directory.path().join("profile.1"))?;
        Ok((String::from_utf8(output.stdout)?, parse(&profile)?))
    }
}

/// A call has three lines: the callee, the number of calls, and a position with their instructions.
fn parse(profile: &str) -> Result<Profile> {
    let number = |text: &str, at| text.split_whitespace().nth(at)?.parse::<u64>().ok();
    let lines = Vec::from_iter(profile.lines());
    let total = lines.iter().find_map(|line| number(line.strip_prefix("totals:")?, 0));
    let calls = lines.array_windows().filter_map(|[callee, calls, cost]| {
        let callee = callee.strip_prefix("cfn=")?;
        let is_counted = number(cost, 1)? > 0;
        let allocates = ALLOCATORS.iter().any(|name| callee.ends_with(name));
        number(calls.strip_prefix("calls=")?, 0).filter(|_| allocates && is_counted)
    });
    Ok(Profile { instructions: total.context("a profile has no total")?, allocations: calls.sum() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_the_allocator_count_as_allocations() {
        let profile = "fn=a\ncfn=__rustc::__rust_alloc\ncalls=3 0\n0 90\ncfn=__rustc::__rust_dealloc\n\
                       calls=5 0\n0 50\nfn=b\ncfn=__rustc::__rust_realloc\ncalls=4 0\n0 80\n\
                       fn=uncounted\ncfn=__rustc::__rust_alloc\ncalls=9 0\n0 0\n\ntotals: 1234\n";
        assert_eq!(parse(profile).unwrap(), Profile { instructions: 1234, allocations: 7 });
    }
}
