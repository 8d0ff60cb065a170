//! Parts of messages that another process recognizes, because the protocols of released versions have
//! no field for the reason. They must not change.

/// In the reason why a node does not serve: its peers run another version of the peer protocol.
pub const PROTOCOL_MISMATCH: &str = "of the protocol, this one version";
/// Begins the note of a plan that raises the feature level.
pub const LEVEL_RISES: &str = "the feature level rises";
/// In the error of a request that exceeds the time limit.
pub const TOO_SLOW: &str = "runs longer than";
