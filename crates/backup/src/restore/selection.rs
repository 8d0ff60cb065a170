//! The choice of the backup that a restore reads.

use crate::reader::Reader;
use crate::{Error, Event, Listing, Location, Observer, RestoreOptions, State, format_time, list};

/// The newest backup that has the id, the time and the keyspace that the options ask for. A damaged
/// one is an error, never a reason to take an older one.
pub(super) async fn select<'a>(
    location: &'a Location,
    options: &RestoreOptions,
    observer: Observer<'a>,
) -> Result<(Listing, Reader<'a>), Error> {
    let mut listings = list(location).await?;
    if let Some(id) = &options.id {
        listings.retain(|listing| listing.id == *id);
        if listings.is_empty() {
            return Err(Error::Invalid(format!("there is no backup {id} in {location}")));
        }
    }
    let is_partial = |one: &Listing| one.summary.as_ref().map(|summary| summary.partial);
    if options.keyspace.is_none() && listings.iter().any(|one| is_partial(one) == Some(false)) {
        // A restore of everything must not quietly be one of some keyspaces.
        listings.retain(|one| is_partial(one) != Some(true));
    }
    let mut lacking = None;
    for listing in listings.iter().rev() {
        let covers = |at_ms| listing.window().is_some_and(|window| window.contains(&at_ms));
        match (&listing.state, options.at_ms) {
            (_, Some(at_ms)) if covers(at_ms) => {}
            (_, Some(_)) => continue,
            (State::Damaged(error), None) => return Err(error.clone()),
            (State::Unfinished, None) => {
                observer(Event::Note(&format!(
                    "{}/manifest is missing: the backup is unfinished",
                    listing.id
                )));
                continue;
            }
            (State::Complete | State::Following, None) => {}
        }
        let reader = Reader::open(location, listing, options.keys.as_ref(), observer).await?;
        if let Some(name) = &options.keyspace
            && reader.keyspaces().iter().all(|one| one.name != *name)
        {
            let names: Vec<_> = reader.keyspaces().iter().map(|one| one.name.as_str()).collect();
            let (id, names) = (&listing.id, names.join(", "));
            lacking.get_or_insert(format!("backup {id} has no keyspace {name:?}, only {names}"));
            continue;
        }
        let is_later =
            |other: &&Listing| other.id < listing.id && other.complete_ms() > listing.complete_ms();
        if let Some(later) = listings.iter().find(is_later).filter(|_| options.at_ms.is_none()) {
            let text =
                format!("the older backup {} holds later changes; --id selects it", later.id);
            observer(Event::Note(&text));
        }
        return Ok((listing.clone(), reader));
    }
    Err(Error::Invalid(lacking.unwrap_or_else(|| match options.at_ms {
        Some(at_ms) => uncovered(at_ms, &listings),
        None => format!("there is no complete backup in {location}"),
    })))
}

fn uncovered(at_ms: u64, listings: &[Listing]) -> String {
    let mut lines = Vec::new();
    for listing in listings {
        if let Some(window) = listing.window() {
            let (from, to) = (format_time(*window.start()), format_time(*window.end()));
            lines.push(format!("\n  {} covers {from} to {to}", listing.id));
        }
        if let State::Damaged(error) = &listing.state {
            lines.push(format!("\n  {error}"));
        }
    }
    if lines.is_empty() {
        lines.push(" only `kvorum backup create --follow` covers a span of time".to_owned());
    }
    format!("no backup covers {}:{}", format_time(at_ms), lines.concat())
}
