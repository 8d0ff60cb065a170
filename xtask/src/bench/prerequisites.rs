//! What benchmarks need of the machine, checked before the first one starts.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{env, fs};

use anyhow::{Result, ensure};

pub(super) const ROOT: &str = "root privileges";
pub(super) const CGROUP: &str = "the memory controller of cgroup v1";

/// Names all that is missing. A need is [`ROOT`], [`CGROUP`] or a program in `PATH`.
pub(super) fn check(needs: impl Iterator<Item = &'static str>) -> Result<()> {
    let missing: BTreeSet<&str> = needs.filter(|need| !is_met(need)).collect();
    ensure!(missing.is_empty(), "the benchmarks need {}", Vec::from_iter(missing).join(", "));
    Ok(())
}

fn is_met(need: &str) -> bool {
    match need {
        ROOT => fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0),
        CGROUP => Path::new("/sys/fs/cgroup/memory/memory.limit_in_bytes").exists(),
        program => {
            let path = env::var_os("PATH").unwrap_or_default();
            env::split_paths(&path).any(|directory| directory.join(program).is_file())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_missing_program_is_named_once() {
        let error = check(["absent-b", "sh", "absent-a", "absent-b"].into_iter()).unwrap_err();
        assert_eq!(error.to_string(), "the benchmarks need absent-a, absent-b");
    }
}
