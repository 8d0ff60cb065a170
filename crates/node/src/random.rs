//! Random numbers from the operating system.

/// A random number, to tell connections and processes apart.
///
/// # Errors
/// The operating system has no randomness to give.
pub(crate) fn random() -> Result<u64, String> {
    getrandom::u64().map_err(|error| format!("cannot draw a random number: {error}"))
}
