//! The conditions on connections that CLIENT LIST and CLIENT KILL share.

use std::collections::{BTreeMap, BTreeSet};

use crate::arg::Arg;
use crate::call::Call;
use crate::clients::{Entry, Profile};
use crate::error::ErrorReply;

/// The letters that Redis and Valkey have for flags. No connection here has most of them.
const FLAGS: &str = "OSMPxbtRBdcuAUreTIiEN";
/// The only capability: `CLIENT CAPA redirect`.
const CAPABILITIES: &str = "r";

type Condition = Box<dyn Fn(&Entry) -> bool>;

/// Selects the connections that meet all its conditions.
#[derive(Default)]
pub(crate) struct Filter {
    /// By name, and whether it is negated. A repeated one replaces the earlier one.
    conditions: BTreeMap<(String, bool), Condition>,
    ids: BTreeSet<u64>,
    excluded_ids: BTreeSet<u64>,
}

impl Filter {
    /// `ID id [id …]`, `SKIPME YES|NO`, and `name value` for each [`condition`]. `NOT-` before a name
    /// negates it.
    pub(crate) fn parse(
        mut words: &[Arg],
        mut skips_caller: bool,
        invalid_id: &'static str,
        call: &Call<'_, '_>,
    ) -> Result<Filter, ErrorReply> {
        let mut filter = Filter::default();
        while let [word, value, rest @ ..] = words {
            let word = word.text().to_ascii_uppercase();
            let (name, is_negated) =
                word.strip_prefix("NOT-").map_or((&*word, false), |it| (it, true));
            words = rest;
            match name {
                "ID" => {
                    let ids = if is_negated { &mut filter.excluded_ids } else { &mut filter.ids };
                    let count = rest.iter().take_while(|it| it.integer().is_some()).count();
                    for id in
                        std::iter::once(value).chain(words.split_off(..count).unwrap_or_default())
                    {
                        let id = id.integer().and_then(|id| u64::try_from(id).ok());
                        let id = id.filter(|id| *id > 0);
                        ids.insert(id.ok_or_else(|| ErrorReply::err(invalid_id))?);
                    }
                }
                "SKIPME" if !is_negated && (value.is("YES") || value.is("NO")) => {
                    skips_caller = value.is("YES");
                }
                "MAXAGE" | "IDLE" if is_negated => return Err(ErrorReply::syntax()),
                _ => {
                    let condition = condition(name, value, call)?;
                    filter.conditions.insert((name.to_owned(), is_negated), condition);
                }
            }
        }
        filter.excluded_ids.extend(skips_caller.then_some(call.client.entry.id));
        if words.is_empty() { Ok(filter) } else { Err(ErrorReply::syntax()) }
    }

    pub(crate) fn matches(&self, entry: &Entry) -> bool {
        (self.ids.is_empty() || self.ids.contains(&entry.id))
            && !self.excluded_ids.contains(&entry.id)
            && self.conditions.iter().all(|((_, is_negated), holds)| holds(entry) != *is_negated)
    }
}

fn condition(name: &str, value: &Arg, call: &Call<'_, '_>) -> Result<Condition, ErrorReply> {
    let text = value.text();
    let wall_ms = call.calls.now().wall_ms;
    // What a connection has not set equals nothing.
    let equals = |field: fn(Profile) -> Arg| -> Condition {
        let value = value.as_slice().to_vec();
        Box::new(move |entry| !value.is_empty() && field(entry.profile()).as_slice() == value)
    };
    let has_all = |letters: fn(&Entry) -> String, known: &str| -> Result<Condition, ErrorReply> {
        let wanted = value.text();
        if !wanted.chars().all(|letter| known.contains(letter)) {
            let name = name.to_ascii_lowercase();
            let text = format!("Unknown {name} found in the provided filter: {wanted:.128}");
            return Err(ErrorReply::err(text));
        }
        Ok(Box::new(move |entry| wanted.chars().all(|letter| letters(entry).contains(letter))))
    };
    Ok(match name {
        "TYPE" => of_type(value)?,
        "ADDR" => Box::new(move |entry| entry.address.to_string() == text),
        "LADDR" => Box::new(move |entry| entry.local_address() == text),
        "IP" => Box::new(move |entry| entry.address.ip().to_string() == text),
        "USER" if text != "default" && call.server.authenticator.policy().user(&text).is_none() => {
            return Err(ErrorReply::err(format!("No such user '{text}'")));
        }
        "USER" => equals(|profile| profile.user),
        "NAME" => equals(|profile| profile.name),
        "LIB-NAME" => equals(|profile| profile.library),
        "LIB-VER" => equals(|profile| profile.library_version),
        "FLAGS" => has_all(|entry| entry.activity().flags(), FLAGS)?,
        "CAPA" => has_all(|entry| entry.profile().capabilities.to_owned(), CAPABILITIES)?,
        "DB" => {
            let number = value.integer().filter(|number| *number >= 0);
            let number =
                number.ok_or_else(|| ErrorReply::err("DB is not an integer or out of range"))?;
            Box::new(move |entry| entry.profile().database == number)
        }
        "MAXAGE" => {
            let seconds = seconds("maxage", value)?;
            Box::new(move |entry| entry.age(wall_ms) >= seconds)
        }
        "IDLE" => {
            let seconds = seconds("idle", value)?;
            Box::new(move |entry| entry.idle(wall_ms) >= seconds)
        }
        _ => return Err(ErrorReply::syntax()),
    })
}

fn seconds(name: &str, value: &Arg) -> Result<u64, ErrorReply> {
    match value.integer() {
        Some(seconds @ 1..) => Ok(seconds.unsigned_abs()),
        Some(_) => Err(ErrorReply::err(format!("{name} should be greater than 0"))),
        None => Err(ErrorReply::err(format!("{name} is not an integer or out of range"))),
    }
}

fn of_type(kind: &Arg) -> Result<Condition, ErrorReply> {
    if kind.is("normal") || kind.is("pubsub") {
        let subscribes = kind.is("pubsub");
        Ok(Box::new(move |entry| entry.activity().subscriptions.any() == subscribes))
    } else if ["master", "primary", "slave", "replica"].iter().any(|name| kind.is(name)) {
        Ok(Box::new(|_| false))
    } else {
        Err(ErrorReply::err(format!("Unknown client type '{}'", kind.text())))
    }
}
