//! The flags of a benchmark run.

use std::path::PathBuf;

use anyhow::{Result, bail};

/// How to measure.
#[derive(Clone, Debug)]
pub(super) struct Options {
    /// How often each case is measured; odd, so that there is a median.
    pub(super) rounds: usize,
    /// Multiplies requests, keys and durations.
    pub(super) scale: f64,
    /// An earlier build of kvorum to compare with.
    pub(super) baseline: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Options {
        Options { rounds: 3, scale: 1.0, baseline: None }
    }
}

impl Options {
    /// A number of requests or keys, scaled.
    pub(super) fn scaled(&self, count: u32) -> u32 {
        (f64::from(count) * self.scale).max(1.0) as u32
    }

    /// Reads `--rounds N`, `--scale X` and `--baseline BINARY`.
    ///
    /// # Errors
    /// Names the argument that is not understood.
    pub(super) fn parse(arguments: &[&str]) -> Result<Options> {
        let mut options = Options::default();
        for pair in arguments.chunks(2) {
            match *pair {
                ["--rounds", number] => options.rounds = number.parse()?,
                ["--scale", number] => options.scale = number.parse()?,
                ["--baseline", binary] => options.baseline = Some(binary.into()),
                _ => bail!("not an option of bench: {}", pair.join(" ")),
            }
        }
        if options.rounds % 2 == 0 || options.scale <= 0.0 {
            bail!("--rounds is an odd number, --scale a positive one");
        }
        Ok(options)
    }
}
