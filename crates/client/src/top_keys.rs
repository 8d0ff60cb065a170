//! The hot and the big keys of a node.

use bytes::Bytes;
use kvorum_proto::kvorum::v1;

use crate::error::Effect;
use crate::{Client, Error};

/// The keys that stand out in a node's requests, each list with the largest amount first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopKeys {
    /// By requests per second, estimated from a sample.
    pub hot: Vec<TopKey>,
    /// By the bytes of their largest request or reply in the last ten minutes, from 64 KiB on.
    pub big: Vec<TopKey>,
}

/// A hot or big key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopKey {
    /// The name of its keyspace.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// Requests per second, or bytes.
    pub amount: u64,
}

impl Client {
    /// The top keys of the node that happens to be asked, as far as the user may list them.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn top_keys(&self) -> Result<TopKeys, Error> {
        let answer = self.run(Effect::Reads, |attempt| async move {
            attempt.admin().top_keys(v1::TopKeysRequest {}).await
        });
        let v1::TopKeysResponse { hot, big } = answer.await?;
        let convert = |v1::TopKey { keyspace, key, amount }| TopKey { keyspace, key, amount };
        let [hot, big] = [hot, big].map(|keys| keys.into_iter().map(convert).collect());
        Ok(TopKeys { hot, big })
    }
}
