//! A node as the user gives it: by number or by name.

use kvorum_client::{ClusterStatus, Error};

use crate::exit::{Failure, WrongUsage};

/// The id of a member. `status` is awaited only for a name.
///
/// # Errors
/// If the cluster does not answer; [`WrongUsage`] unless exactly one member has the name.
pub async fn resolve(
    node: &str,
    status: impl Future<Output = Result<ClusterStatus, Error>>,
) -> anyhow::Result<u32> {
    if let Ok(id) = node.parse() {
        return Ok(id);
    }
    let status = status.await.map_err(Failure::from)?;
    let members = status.nodes.iter().filter(|member| member.state != "removed");
    let members: Vec<_> = members.map(|member| (member.id, member.name.as_str())).collect();
    Ok(find(node, &members)?)
}

/// Reads `2` or `node-2`, for the nodes of `dev` and `init`, which are named by their numbers.
///
/// # Errors
/// A text that shows the form.
pub fn number(text: &str) -> Result<u32, String> {
    let id = text.strip_prefix("node-").unwrap_or(text).parse::<u32>().ok().filter(|id| *id > 0);
    id.ok_or_else(|| "a node's number or name, such as 2 or node-2, is needed".to_owned())
}

fn find(name: &str, members: &[(u32, &str)]) -> Result<u32, WrongUsage> {
    let mut found = members.iter().filter(|(_, other)| *other == name);
    let problem = match (found.next(), found.next()) {
        (Some((id, _)), None) => return Ok(*id),
        (Some(_), Some(_)) => format!("several nodes are named {name:?}, so use a number"),
        (None, _) => format!("there is no node {name:?}"),
    };
    let all: Vec<_> = members.iter().map(|(id, name)| format!("{id} {name:?}")).collect();
    Err(WrongUsage(format!("{problem}; the nodes are {}", all.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_match_one_member() {
        let members = [(1, "db"), (2, "db"), (3, "node-2")];
        assert_eq!(find("node-2", &members), Ok(3));
        assert!(find("db", &members).unwrap_err().0.starts_with("several nodes"));
        let unknown = r#"there is no node "node-1"; the nodes are 1 "db", 2 "db", 3 "node-2""#;
        assert_eq!(find("node-1", &members).unwrap_err().0, unknown);
    }
}
