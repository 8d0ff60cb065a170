//! Status conditions.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The conditions of a resource, one per type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Conditions(Vec<Condition>);

impl Conditions {
    /// Sets a condition. Returns whether its status, reason or message has changed.
    pub fn set(
        &mut self,
        generation: Option<i64>,
        type_: &str,
        holds: bool,
        reason: &str,
        message: &str,
    ) -> bool {
        let mut new = Condition {
            type_: type_.to_owned(),
            status: if holds { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            observed_generation: generation,
            last_transition_time: Time(Timestamp::now()),
        };
        let Some(old) = self.0.iter_mut().find(|old| old.type_ == type_) else {
            self.0.push(new);
            return true;
        };
        if old.status == new.status {
            new.last_transition_time = old.last_transition_time.clone();
        }
        let changed = old.status != new.status || old.reason != reason || old.message != message;
        *old = new;
        changed
    }

    /// Whether a condition is true for this generation of its resource.
    pub fn holds(&self, generation: Option<i64>, type_: &str) -> bool {
        let mut current = self.0.iter().filter(|one| one.observed_generation == generation);
        current.any(|one| one.type_ == type_ && one.status == "True")
    }

    /// Removes a condition, if it is there.
    pub fn remove(&mut self, type_: &str) {
        self.0.retain(|condition| condition.type_ != type_);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transition_time_moves_only_with_the_status() {
        let mut conditions = Conditions::default();
        assert!(conditions.set(Some(1), "Ready", false, "Starting", ""));
        conditions.0[0].last_transition_time = Time(Timestamp::UNIX_EPOCH);
        assert!(!conditions.set(Some(2), "Ready", false, "Starting", ""));
        assert!(conditions.set(Some(2), "Ready", false, "Joining", ""));
        assert_eq!(conditions.0[0].last_transition_time.0, Timestamp::UNIX_EPOCH);
        assert!(conditions.set(Some(2), "Ready", true, "Ready", ""));
        assert!(
            conditions.0.len() == 1
                && conditions.0[0].last_transition_time.0 > Timestamp::UNIX_EPOCH
        );
    }
}
