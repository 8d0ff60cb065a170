//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::{Frame, limits};

use super::Tracking;
use crate::call::{Call, Handled};
use crate::error::ErrorReply;

const MAX_PREFIXES: usize = 1024;

#[derive(Default)]
pub(crate) struct Options {
    /// The connection that gets the invalidations; zero for the same.
    pub(crate) redirect: u64,
    pub(super) broadcast: bool,
    /// None is a prefix of another.
    pub(super) prefixes: BTreeSet<Bytes>,
    pub(super) opt_in: bool,
    pub(super) opt_out: bool,
    pub(super) no_loop: bool,
}

/// `CLIENT TRACKING ON | OFF [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN | OPTOUT] [NOLOOP]`
pub(crate) fn tracking(call: &mut Call<'_, '_>) -> Handled {
    let (mut options, prefixes) = parse(call)?;
    if call.arg(2).eq_ignore_ascii_case(b"OFF") {
        call.client.tracking = None;
        return call.simple("OK");
    }
    if !call.arg(2).eq_ignore_ascii_case(b"ON") {
        return Err(ErrorReply::syntax());
    }
    let old = call.client.tracking.as_ref().map(|tracking| &tracking.options);
    check_mode(&options, old, !prefixes.is_empty())?;
    if options.broadcast {
        options.prefixes =
            merge(old.map(|old| old.prefixes.clone()).unwrap_or_default(), &prefixes)?;
        check_broadcast(call)?;
    }
    let tracking = call.client.tracking.get_or_insert_with(|| {
        Box::new(Tracking::new(
            call.server,
            &call.client.entry,
            options.broadcast,
            call.calls.principal,
        ))
    });
    tracking.configure(options);
    call.simple("OK")
}

/// `CLIENT CACHING YES | NO`
pub(crate) fn caching(call: &mut Call<'_, '_>) -> Handled {
    let Some(tracking) = &mut call.client.tracking else {
        return Err(ErrorReply::err(
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
             OPTOUT mode enabled",
        ));
    };
    let (choice, mode, is_valid) = match call.args.get(2) {
        Some(word) if word.is("YES") => ("YES", "OPTIN", tracking.options.opt_in),
        Some(word) if word.is("NO") => ("NO", "OPTOUT", tracking.options.opt_out),
        _ => return Err(ErrorReply::syntax()),
    };
    if !is_valid {
        return Err(ErrorReply::err(format!(
            "CLIENT CACHING {choice} is only valid when tracking is enabled in {mode} mode."
        )));
    }
    tracking.is_exception = true;
    call.simple("OK")
}

/// `CLIENT GETREDIR`
pub(crate) fn getredir(call: &mut Call<'_, '_>) -> Handled {
    call.frame(&redirect(call))
}

/// `CLIENT TRACKINGINFO`
pub(crate) fn info(call: &mut Call<'_, '_>) -> Handled {
    let mut flags = vec![("off", true)];
    let mut prefixes = Vec::new();
    if let Some(tracking) = &call.client.tracking {
        let options = &tracking.options;
        flags = vec![
            ("on", true),
            ("bcast", options.broadcast),
            ("optin", options.opt_in),
            ("caching-yes", options.opt_in && tracking.is_exception),
            ("optout", options.opt_out),
            ("caching-no", options.opt_out && tracking.is_exception),
            ("noloop", options.no_loop),
            (
                "broken_redirect",
                options.redirect != 0 && call.server.clients.get(options.redirect).is_none(),
            ),
        ];
        prefixes.extend(options.prefixes.iter().cloned());
    }
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| Frame::text(name));
    call.frame(&Frame::Map(vec![
        (Frame::text("flags"), Frame::Set(flags.collect())),
        (Frame::text("redirect"), redirect(call)),
        (Frame::text("prefixes"), Frame::bulks(prefixes)),
    ]))
}

fn redirect(call: &Call<'_, '_>) -> Frame {
    call.client
        .tracking
        .as_ref()
        .map_or(Frame::Integer(-1), |tracking| Frame::count(tracking.options.redirect))
}

fn parse(call: &Call<'_, '_>) -> Result<(Options, Vec<Bytes>), ErrorReply> {
    let mut options = Options::default();
    let mut prefixes = Vec::new();
    let mut words = call.args_from(3).iter();
    while let Some(word) = words.next() {
        match word {
            _ if word.is("BCAST") => options.broadcast = true,
            _ if word.is("OPTIN") => options.opt_in = true,
            _ if word.is("OPTOUT") => options.opt_out = true,
            _ if word.is("NOLOOP") => options.no_loop = true,
            _ if word.is("PREFIX") => {
                let prefix = words.next().ok_or_else(ErrorReply::syntax)?.as_slice();
                limits::check_key_len(prefix)?;
                prefixes.push(Bytes::copy_from_slice(prefix));
            }
            _ if word.is("REDIRECT") => {
                let id = words.next().ok_or_else(ErrorReply::syntax)?;
                if options.redirect != 0 {
                    return Err(ErrorReply::err(
                        "A client can only redirect to a single other client",
                    ));
                }
                options.redirect =
                    id.integer().ok_or_else(ErrorReply::not_an_integer)?.cast_unsigned();
                // Nobody may write into the connection of another user.
                let target = call.server.clients.get(options.redirect);
                if target
                    .is_none_or(|target| target.profile().user != call.client.entry.profile().user)
                {
                    return Err(ErrorReply::err(
                        "The client ID you want redirect to does not exist",
                    ));
                }
            }
            _ => return Err(ErrorReply::syntax()),
        }
    }
    Ok((options, prefixes))
}

fn check_mode(new: &Options, old: Option<&Options>, has_prefixes: bool) -> Result<(), ErrorReply> {
    let switch = |what| {
        format!(
            "You can't switch {what} before disabling tracking for this client, and then \
             re-enabling it with a different mode."
        )
    };
    Err(if has_prefixes && !new.broadcast {
        ErrorReply::err("PREFIX option requires BCAST mode to be enabled")
    } else if old.is_some_and(|old| old.broadcast != new.broadcast) {
        ErrorReply::err(switch("BCAST mode on/off"))
    } else if new.broadcast && (new.opt_in || new.opt_out) {
        ErrorReply::err("OPTIN and OPTOUT are not compatible with BCAST")
    } else if new.opt_in && new.opt_out {
        ErrorReply::err("You can't specify both OPTIN mode and OPTOUT mode")
    } else if old.is_some_and(|old| old.opt_in && new.opt_out || old.opt_out && new.opt_in) {
        ErrorReply::err(switch("OPTIN/OPTOUT mode"))
    } else {
        return Ok(());
    })
}

/// Without a change feed, a broadcast would stay silent.
fn check_broadcast(call: &Call<'_, '_>) -> Result<(), ErrorReply> {
    if !call.is_strong() {
        return Err(kvorum_core::Error::NotStrong("CLIENT TRACKING with BCAST").into());
    }
    Ok(())
}

fn merge(mut all: BTreeSet<Bytes>, added: &[Bytes]) -> Result<BTreeSet<Bytes>, ErrorReply> {
    if all.len() + added.len() > MAX_PREFIXES {
        return Err(ErrorReply::err(format!(
            "a connection tracks at most {MAX_PREFIXES} prefixes"
        )));
    }
    for (at, prefix) in added.iter().enumerate() {
        let existing = all.iter().map(|other| (other, "an existing"));
        let mut others =
            existing.chain(added.iter().skip(at + 1).map(|other| (other, "another provided")));
        if let Some((other, kind)) =
            others.find(|(other, _)| other.starts_with(prefix) || prefix.starts_with(other))
        {
            return Err(ErrorReply::err(format!(
                "Prefix '{}' overlaps with {kind} prefix '{}'. Prefixes for a single client must \
                 not overlap.",
                prefix.escape_ascii(),
                other.escape_ascii()
            )));
        }
    }
    if added.is_empty() {
        return Ok([Bytes::new()].into());
    }
    all.extend(added.iter().cloned());
    Ok(all)
}
