//! The source package of a suite: apt downloads it and checks it against Debian's signatures.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::Suite;

const SOURCE: &str =
    "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org";

/// Fetches and unpacks the suite. Returns the directory of its runner.
///
/// # Errors
/// If apt or tar fails, or Debian has another version.
pub(super) fn suite(
    Suite { package, version, releases, .. }: &Suite,
    scratch: &Path,
) -> Result<PathBuf> {
    let sources = scratch.join("sources.list");
    let lines = releases.iter().map(|release| format!("{SOURCE}/{release} main"));
    fs::write(&sources, Vec::from_iter(lines).join("\n"))?;
    let state = scratch.join("apt/state");
    let cache = scratch.join("apt/cache");
    for directory in [state.join("lists/partial"), cache.join("archives/partial")] {
        fs::create_dir_all(directory)?;
    }
    // A list of sources and a cache of our own: the machine's stay as they are.
    let apt = |arguments: &[&str]| {
        let mut command = Command::new("apt-get");
        for (name, value) in [
            ("Dir::Etc::sourcelist", sources.as_path()),
            ("Dir::Etc::sourceparts", Path::new("-")),
            ("Dir::State::lists", &state.join("lists")),
            ("Dir::Cache", &cache),
        ] {
            command.arg("-o").arg(format!("{name}={}", value.display()));
        }
        command.args(arguments).current_dir(scratch);
        output_of(command)
    };
    apt(&["-q", "update"])?;
    apt(&["-q", "source", "--download-only", package])?;
    let archive = scratch.join(format!("{package}_{version}.orig.tar.gz"));
    ensure!(archive.exists(), "Debian's package of {package} no longer has version {version}");
    let suite = scratch.join("suite");
    fs::create_dir_all(&suite)?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--strip-components", "1", "--file"]).arg(&archive);
    tar.arg("--directory").arg(&suite);
    output_of(tar)?;
    Ok(suite)
}

fn output_of(mut command: Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("running {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed: {said}");
    Ok(())
}
