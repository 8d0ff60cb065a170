//! Fuzz target bodies (`fuzz/README.md`); tests replay the corpora through them.

mod disk;
mod formats;

pub use disk::recovery;
pub use formats::formats;

#[cfg(test)]
mod tests;
