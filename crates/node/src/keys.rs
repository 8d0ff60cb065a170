//! Master key sources and key rotation requests for encryption at rest.

mod command;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use kvorum_core::text;
use kvorum_storage::MasterKey;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use zeroize::Zeroizing;

/// How many keys one source may give: the present one and some former ones.
const MAX_KEYS: usize = 8;
/// The longest text that these take, with as much white space, in UTF-16.
const MAX_BYTES: usize = MAX_KEYS * 256;
/// How long a command may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The source of a node's master keys, read at every start and whenever the keyring is rewrapped.
#[derive(Clone, PartialEq, Eq)]
pub enum MasterKeySource {
    /// In a file.
    File(PathBuf),
    /// In the output of a shell command. Without a shell, only a program and its arguments.
    Command(String),
    /// They are here already.
    Given(Vec<MasterKey>),
}

/// A key rotation request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// A new data key encrypts all that is written from now on, and by and by the rest.
    Rotate,
    /// The master key that the source gives now wraps the keyring.
    Rewrap,
}

impl MasterKeySource {
    /// Reads keys: 64 hexadecimal digits each, with white space between them. The first one is the
    /// present one; the others are former ones.
    ///
    /// # Errors
    /// A sentence without any part of the text.
    pub fn parse(text: &str) -> Result<Vec<MasterKey>, String> {
        // Concatenated key files have BOMs in the middle.
        let words = text.split(text::BOM).flat_map(str::split_whitespace);
        let keys: Option<Vec<MasterKey>> = words.map(key).collect();
        match keys {
            Some(keys) if (1..=MAX_KEYS).contains(&keys.len()) => Ok(keys),
            _ => Err(format!(
                "a master key has 64 hexadecimal digits, as `kvorum key new` prints it, and there \
                 are 1 to {MAX_KEYS} of them"
            )),
        }
    }

    /// Asks the source.
    ///
    /// # Errors
    /// A sentence that names the source.
    pub async fn read(&self) -> Result<Vec<MasterKey>, String> {
        let failed = |why: String| format!("cannot read a master key from {self}: {why}");
        let text = match self {
            MasterKeySource::Given(keys) => return Ok(keys.clone()),
            MasterKeySource::File(path) => match tokio::fs::File::open(path).await {
                Ok(file) => text_of(file).await,
                Err(error) => Err(error),
            },
            MasterKeySource::Command(line) => output_of(line).await,
        };
        let text = text.map_err(|error| failed(error.to_string()))?;
        MasterKeySource::parse(&text).map_err(failed)
    }
}

fn key(digits: &str) -> Option<MasterKey> {
    let mut bytes = Zeroizing::new([0; 32]);
    if digits.len() != 2 * bytes.len() {
        return None;
    }
    for (byte, pair) in bytes.iter_mut().zip(digits.as_bytes().chunks_exact(2)) {
        let digit = |at: usize| char::from(*pair.get(at)?).to_digit(16);
        *byte = u8::try_from(digit(0)? << 4 | digit(1)?).ok()?;
    }
    Some(MasterKey::new(&bytes))
}

async fn output_of(line: &str) -> io::Result<Zeroizing<String>> {
    let mut child = command::spawn(line)?;
    let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let run = async {
        let text = text_of(output).await?;
        let status = child.wait().await?;
        if status.success() { Ok(text) } else { Err(io::Error::other(format!("{status}"))) }
    };
    tokio::time::timeout(TIMEOUT, run).await.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, "timed out after a minute"))
    })
}

async fn text_of(from: impl AsyncRead + Unpin) -> io::Result<Zeroizing<String>> {
    // Room for all of it, so that no copy is left behind when it grows.
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * MAX_BYTES));
    if from.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes).await? > MAX_BYTES {
        return Err(io::Error::other(format!("it exceeds the limit of {MAX_BYTES} bytes")));
    }
    text::decode(&bytes).map(Zeroizing::new)
}

/// Names the setting; a command may hold more than others should read.
impl fmt::Display for MasterKeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MasterKeySource::File(path) => write!(f, "master_key_file ({})", path.display()),
            MasterKeySource::Command(_) => f.write_str("master_key_command"),
            MasterKeySource::Given(_) => f.write_str("master_key"),
        }
    }
}

impl fmt::Debug for MasterKeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191A1B1C1D1E1F";

    #[test]
    fn parses_hex_keys_without_leaking_them() {
        let bytes: [u8; 32] = std::array::from_fn(|at| at as u8);
        assert_eq!(MasterKeySource::parse(KEY).unwrap(), [MasterKey::new(&bytes)]);
        assert_eq!(MasterKeySource::parse(&format!(" {KEY}\n{KEY}\n")).unwrap().len(), 2);
        assert_eq!(MasterKeySource::parse(&format!("{KEY}\n\u{feff}{KEY}")).unwrap().len(), 2);
        for wrong in ["", &KEY[1..], &KEY.replace('0', "g"), &format!("{KEY} ").repeat(9)] {
            let error = MasterKeySource::parse(wrong).unwrap_err();
            assert!(error.contains("kvorum key new") && !error.contains("0203"), "{error}");
        }
    }

    #[tokio::test]
    async fn loads_keys_from_file_or_command() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, KEY).unwrap();
        let path = file.path().to_owned();
        let command = MasterKeySource::Command(format!("cat {}", path.display()));
        let keys = MasterKeySource::File(path).read().await.unwrap();
        assert_eq!(command.read().await.unwrap(), keys);
        assert!(!format!("{command:?} {keys:?}").contains("0102"));
        for (source, named) in [
            (MasterKeySource::File("/nowhere/key".into()), "master_key_file (/nowhere/key)"),
            (MasterKeySource::Command(format!("echo {KEY}; exit 3")), "exit status: 3"),
            (MasterKeySource::Command("echo x".to_owned()), "master_key_command"),
        ] {
            let error = source.read().await.unwrap_err();
            assert!(error.contains(named) && !error.contains("0102"), "{error}");
        }
    }
}
