//! Since when users may read. A watch replays no change from before that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use bytes::{BufMut, BytesMut};
use kvorum_core::codec::{DecodeError, Reader, put_list};
use kvorum_core::{Grant, Identity, Permissions, Verbs};

use crate::entries::{Entries, Fingerprint, ROLE, USER, fingerprint};
use crate::policy::{Policy, User};

/// The verbs that let a user watch.
const READING: [Verbs; 2] = [Verbs::READ, Verbs::SCAN];

/// When users gained their roles, and roles their reading verbs, in milliseconds since 1970. What is
/// not listed has always been so.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GrantTimes(BTreeMap<Fingerprint, u64>);

impl GrantTimes {
    /// Dates what a change has granted, and forgets what it has taken away.
    pub fn update(&mut self, old: &Entries, new: &Entries) {
        // The first users of a cluster have nobody's history to see.
        if old == new || *old == Entries::default() {
            return;
        }
        let old = grants(old);
        let new = grants(new);
        self.0.retain(|grant, _| new.contains(grant));
        self.0.extend(new.difference(&old).map(|grant| (*grant, now_ms())));
    }

    pub fn put(&self, out: &mut BytesMut) {
        put_list(out, &Vec::from_iter(&self.0), |out, (grant, since_ms)| {
            out.put_u64_le(**grant);
            out.put_u64_le(**since_ms);
        });
    }

    pub fn get(input: &mut Reader) -> Result<GrantTimes, DecodeError> {
        let times = input.list(|input| Ok((input.u64()?, input.u64()?)))?;
        Ok(GrantTimes(times.into_iter().collect()))
    }

    fn since_ms(&self, grant: Fingerprint) -> Option<u64> {
        self.0.get(&grant).copied()
    }
}

/// The reading verbs of a login, each with the time since which it has had them.
#[derive(Clone, Debug, Default)]
pub struct ReadHistory {
    grants: Vec<(u64, Permissions)>,
    /// From this time on, its present permissions decide alone.
    latest_ms: u64,
}

impl ReadHistory {
    /// The history of a login under a policy. A time from a clock that was ahead counts as `now_ms`.
    #[must_use]
    pub fn of(identity: &Identity, policy: &Policy, now_ms: u64) -> ReadHistory {
        let (Some(name), Some(permissions)) = (identity.user(), identity.permissions()) else {
            return ReadHistory::default();
        };
        let times = &policy.grant_times;
        let mut grants = Vec::new();
        for grant in permissions.grants().iter().flat_map(reading_verbs) {
            let grants_it = |(_, own): &(&str, &Permissions)| {
                own.grants().iter().flat_map(reading_verbs).any(|own| own == grant)
            };
            let granted_ms = |role| times.since_ms(of_role(role, &grant)).unwrap_or(0);
            let held = policy.user(name).into_iter().flat_map(|user| {
                let roles =
                    user.roles.iter().filter_map(|role| Some((&**role, policy.role(role)?)));
                roles.filter(grants_it).map(move |(role, _)| {
                    // A user from before the cluster kept these times may still have its own.
                    let created_ms = user.created_ms.filter(|ms| *ms <= now_ms).unwrap_or(0);
                    let held_ms = times.since_ms(of_user(name, user, role)).unwrap_or(created_ms);
                    held_ms.max(granted_ms(role))
                })
            });
            // Nobody knows since when the holder of a token has had the roles that it claims.
            let claimed = || {
                let granted = policy.roles().filter(grants_it).map(|(role, _)| granted_ms(role));
                granted.chain(identity.claimed_since_ms()).max()
            };
            let since_ms = held.min().or_else(claimed).map_or(now_ms, |ms| ms.min(now_ms));
            grants.push((since_ms, Permissions::new(vec![grant])));
        }
        let latest_ms = grants.iter().map(|(since_ms, _)| *since_ms).max().unwrap_or(0);
        ReadHistory { grants, latest_ms }
    }

    /// Whether a login that has these verbs on a key now had them at a time.
    #[must_use]
    pub fn allowed(&self, keyspace: &str, key: &[u8], verbs: Verbs, at_ms: u64) -> bool {
        let had = |verb| {
            let mut grants = self.grants.iter().filter(|(since_ms, _)| *since_ms <= at_ms);
            grants.any(|(_, grant)| grant.allow(keyspace, key, verb))
        };
        at_ms >= self.latest_ms || READING.into_iter().filter(|verb| verbs.contains(*verb)).all(had)
    }
}

/// Everything in the entries that has a time.
fn grants(entries: &Entries) -> BTreeSet<Fingerprint> {
    let policy = Policy::parse(&entries.text()).unwrap_or_default();
    let held = policy
        .users()
        .flat_map(|(name, user)| user.roles.iter().map(move |role| of_user(name, user, role)));
    let granted = policy.roles().flat_map(|(role, permissions)| {
        permissions.grants().iter().flat_map(reading_verbs).map(move |one| of_role(role, &one))
    });
    held.chain(granted).collect()
}

/// A grant as one for each of its reading verbs.
fn reading_verbs(grant: &Grant) -> impl Iterator<Item = Grant> {
    let verbs = READING.into_iter().filter(|verb| grant.verbs.contains(*verb));
    verbs.map(|verbs| Grant { verbs, ..grant.clone() })
}

fn of_user(name: &str, user: &User, role: &str) -> Fingerprint {
    fingerprint(&[USER, name, &user.created_ms.unwrap_or(0).to_string(), role])
}

fn of_role(role: &str, grant: &Grant) -> Fingerprint {
    let prefix = String::from_utf8_lossy(&grant.prefix);
    fingerprint(&[ROLE, role, &grant.verbs.to_string(), &grant.keyspaces, &prefix])
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().map_or(0, |now| now.as_millis().try_into().unwrap_or(u64::MAX))
}
