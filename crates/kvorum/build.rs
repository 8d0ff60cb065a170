//! Sets `BUILD_VERSION` to the version and, if known, the commit: `0.2.0+1a2b3c4`.
//!
//! The commit comes from `SOURCE_COMMIT` or from git. The libraries receive it at run time, so that
//! a new commit rebuilds only this crate.

use std::path::Path;
use std::process::Command;

const COMMIT_DIGITS: usize = 7;

fn main() -> Result<(), &'static str> {
    println!("cargo:rerun-if-env-changed=SOURCE_COMMIT");
    let given = std::env::var("SOURCE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let suffix = match given.or_else(checked_out_commit) {
        Some(commit) if commit.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            format!("+{commit:.COMMIT_DIGITS$}")
        }
        Some(_) => return Err("SOURCE_COMMIT must be a hexadecimal commit id"),
        None => String::new(),
    };
    println!("cargo:rustc-env=BUILD_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
    Ok(())
}

fn checked_out_commit() -> Option<String> {
    // A source archive may have been unpacked inside another project's repository.
    if !Path::new("../../.git").exists() {
        return None;
    }
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo treats a missing path as changed in every build.
        if Path::new(&path).exists() {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
