//! Certificate subjects: the URI SAN `spiffe://CLUSTER/node/NAME` or `spiffe://CLUSTER/user/NAME`.

use std::fmt;
use std::sync::Arc;

/// The kind of a subject. Only nodes may connect as peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A node of the cluster.
    Node,
    /// Somebody who uses it.
    User,
}

impl Role {
    const fn word(self) -> &'static str {
        match self {
            Role::Node => "node",
            Role::User => "user",
        }
    }
}

/// A node or a user of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The name of the cluster.
    pub cluster: Arc<str>,
    /// What it is.
    pub role: Role,
    /// Its name.
    pub name: Arc<str>,
}

impl Subject {
    /// Reads the URI of a holder; nothing if it is of another kind.
    #[must_use]
    pub fn of_uri(uri: &str) -> Option<Subject> {
        let mut parts = uri.strip_prefix("spiffe://")?.split('/');
        let cluster = parts.next()?;
        let role = parts.next()?;
        let name = parts.next()?;
        let role = [Role::Node, Role::User].into_iter().find(|known| known.word() == role)?;
        let whole = parts.next().is_none() && !cluster.is_empty() && !name.is_empty();
        whole.then(|| Subject { cluster: cluster.into(), role, name: name.into() })
    }

    /// The URI that names it.
    #[must_use]
    pub fn uri(&self) -> String {
        format!("spiffe://{}/{}/{}", self.cluster, self.role.word(), self.name)
    }
}

/// In words: `node node-1 of the cluster kvorum`.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} of the cluster {}", self.role.word(), self.name, self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uri_round_trips_and_rejects_malformed_input() {
        for uri in ["spiffe://kvorum/node/node-1", "spiffe://a.b/user/alice"] {
            assert_eq!(Subject::of_uri(uri).unwrap().uri(), uri);
        }
        for uri in [
            "https://kvorum/node/node-1",
            "spiffe://kvorum",
            "spiffe://kvorum/node/",
            "spiffe:///node/node-1",
            "spiffe://kvorum/admin/alice",
            "spiffe://kvorum/node/node-1/more",
        ] {
            assert_eq!(Subject::of_uri(uri), None, "{uri}");
        }
    }
}
