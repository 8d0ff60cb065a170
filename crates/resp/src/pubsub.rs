//! The SUBSCRIBE and PUBLISH families, and PUBSUB. Channels are cluster-wide.

use bytes::Bytes;
use kvorum_core::{CHANNELS, Error, Executed, Mono, Publication, Verbs, glob};
use kvorum_node::{
    DELIVERY_TIMEOUT, MAX_CHANNEL, MAX_SUBSCRIPTIONS, NodeView, Scope, Topic, TopicKind,
};

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::client::Client;
use crate::confirmation::{broker, in_turn, when_confirmed, when_subscribed};
use crate::encoder::{Encoder, Version};
use crate::error::ErrorReply;
use crate::notifications;
use crate::queue::Finish;
use crate::server::Mode;
use crate::subscriptions::{begin_push, may_read};
use crate::table::Command;

/// Whether a command must not start before the earlier ones have replied, because messages would
/// get out of order.
pub(crate) fn must_wait(command: &Command, client: &Client) -> bool {
    command.changes_subscriptions || (client.subscriptions.is_publishing() && may_publish(command))
}

fn may_publish(command: &Command) -> bool {
    command.name == "exec" || command.is_script()
}

/// The state of the messages that a connection has sent with PUBLISH.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Sent {
    #[default]
    Delivered,
    InFlight,
    /// With the broker's mark, and the end of the wait for it.
    Awaited(u64, Mono),
}

/// Whether a script or transaction must wait for the connection's earlier messages. Its own leave from
/// the leader, and could overtake them.
pub(crate) fn awaits_delivery(command: &Command, client: &mut Client, node: &dyn NodeView) -> bool {
    let sent = &mut client.subscriptions.sent;
    if matches!(sent, Sent::Delivered) || !may_publish(command) {
        return false;
    }
    let Some(broker) = node.broker() else { return false };
    let now = node.now().mono;
    let (mark, deadline) = match *sent {
        Sent::Awaited(mark, deadline) => (mark, deadline),
        Sent::Delivered | Sent::InFlight => (broker.ask_for_delivery(), now + DELIVERY_TIMEOUT),
    };
    let waits = now < deadline && !broker.has_delivered(mark);
    *sent = if waits { Sent::Awaited(mark, deadline) } else { Sent::Delivered };
    waits
}

/// Whether replies could be mistaken for messages, which restricts the connection.
pub(crate) fn is_restricted(call: &Call<'_, '_>) -> bool {
    call.client.subscriptions.counts().any() && call.reply.version == Version::Resp2
}

/// Refuses what a RESP2 subscriber may not send.
pub(crate) fn check_restriction(call: &Call<'_, '_>) -> Result<(), ErrorReply> {
    let name = call.command.name;
    if !is_restricted(call)
        || call.command.changes_subscriptions
        || matches!(name, "ping" | "quit" | "reset")
    {
        return Ok(());
    }
    Err(ErrorReply::err(format!(
        "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
         allowed in this context"
    )))
}

/// Checks the user's permissions on the channels and patterns that a command names.
pub(crate) fn check_channels(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    let (names, verbs) = match call.command.name {
        "publish" | "spublish" => (call.args.get(1..2), Verbs::WRITE),
        "subscribe" | "psubscribe" | "ssubscribe" => (call.args.get(1..), Verbs::READ),
        "pubsub|numsub" | "pubsub|shardnumsub" => (call.args.get(2..), Verbs::READ),
        _ => return Ok(()),
    };
    let kind = kind(call.command);
    Ok(call.calls.check(call.client.keyspace, |permissions, _| {
        names.unwrap_or_default().iter().try_for_each(|name| match kind {
            _ if verbs == Verbs::WRITE => Publication::check_channel(permissions, name.as_slice()),
            TopicKind::Pattern => {
                let prefix = Topic { kind, name: name.clone().take() }.prefix();
                permissions.check_prefix(CHANNELS, &prefix, verbs)
            }
            TopicKind::Channel | TopicKind::Shard => {
                permissions.check_key(CHANNELS, name.as_slice(), verbs)
            }
        })
    })?)
}

/// `SUBSCRIBE channel [channel …]`, `PSUBSCRIBE pattern [pattern …]` and `SSUBSCRIBE`
pub(crate) fn subscribe(call: &mut Call<'_, '_>) -> Handled {
    let topics = topics(call, 1);
    for topic in &topics {
        check_name(&topic.name)?;
    }
    topics.iter().try_for_each(|topic| notifications::check_topic(topic, call.calls.node()))?;
    charge(call)?;
    let broker = broker(call)?;
    let Client { subscriptions, entry, .. } = &mut *call.client;
    let counts =
        subscriptions.add(&topics, &broker, entry, call.calls.now().wall_ms).ok_or_else(|| {
            let what = kvorum_core::Queue::Other("the subscription table of this node");
            let mut error = ErrorReply::from(Error::Overloaded { what, executed: Executed::No });
            error.text = format!("{} (limit: {MAX_SUBSCRIPTIONS} bytes)", error.text).into();
            error
        })?;
    let command = call.command.name;
    let notifies = call.server.mode != Mode::Sentinel
        && topics.iter().any(|topic| topic.databases().is_some());
    Ok(when_subscribed(call, &broker, notifies, move |finish| {
        for (topic, count) in topics.iter().zip(counts) {
            write_confirmation(finish.out, command, Some(&topic.name), count);
        }
        finish.client.subscriptions.release();
    }))
}

/// `UNSUBSCRIBE [channel …]`, `PUNSUBSCRIBE [pattern …]` and `SUNSUBSCRIBE`
pub(crate) fn unsubscribe(call: &mut Call<'_, '_>) -> Handled {
    let command = call.command.name;
    let kind = kind(call.command);
    let broker = broker(call)?;
    let mut topics = topics(call, 1);
    let subscriptions = &mut call.client.subscriptions;
    if topics.is_empty() {
        topics = subscriptions.topics();
        topics.retain(|topic| topic.kind == kind);
    }
    if topics.is_empty() {
        write_confirmation(call.reply, command, None, subscriptions.count(kind));
        return Ok(Step::Replied);
    }
    let counts: Vec<usize> = topics.iter().map(|topic| subscriptions.remove(topic)).collect();
    Ok(when_confirmed(call, &broker, move |finish| {
        finish.client.subscriptions.finish_removal(finish.out, finish.principal, &|origin| {
            finish.server.announces(origin, finish.node)
        });
        for (topic, count) in topics.iter().zip(counts) {
            write_confirmation(finish.out, command, Some(&topic.name), count);
        }
    }))
}

/// `PUBLISH channel message` and `SPUBLISH`: the message leaves once the earlier commands of the
/// connection are done.
pub(crate) fn publish(call: &mut Call<'_, '_>) -> Handled {
    check_name(call.arg(1))?;
    kvorum_core::limits::check_value(call.arg(2).len(), call.calls.node().max_value())?;
    charge(call)?;
    let broker = broker(call)?;
    let publication = Publication {
        channel: call.args.get_mut(1).map(Arg::take).unwrap_or_default(),
        message: call.value(2)?,
        sharded: kind(call.command) == TopicKind::Shard,
    };
    let sender = broker.clone();
    let pending = call.client.subscriptions.begin_publish();
    let send = move |finish: &mut Finish<'_>| {
        let receivers =
            finish.server.time_budget.charge(finish.node, || sender.publish(&publication));
        finish.out.count(receivers);
        if receivers > 0 {
            finish.client.subscriptions.sent = Sent::InFlight;
        }
        drop(pending);
    };
    Ok(if broker.is_busy() { when_confirmed(call, &broker, send) } else { in_turn(send) })
}

/// `PUBSUB CHANNELS [pattern]` and `PUBSUB SHARDCHANNELS [pattern]`
pub(crate) fn channels(call: &mut Call<'_, '_>) -> Handled {
    let mut names = readable_names(call)?;
    match call.args_from(2) {
        [] => {}
        [pattern] => {
            let pattern = pattern.as_slice();
            check_name(pattern)?;
            let bytes = names.iter().map(|name| name.len()).sum();
            if glob::cost(pattern, bytes) > glob::MAX_COST {
                let text = "the pattern is too costly for so many channels; nothing was executed";
                return Err(ErrorReply::err(text));
            }
            names.retain(|name| glob::matches(pattern, name));
        }
        _ => {
            let name = call.args.get(1).map(Arg::text).unwrap_or_default();
            return Err(ErrorReply::err(format!(
                "unknown subcommand or wrong number of arguments for '{name}'. Try PUBSUB HELP."
            )));
        }
    }
    call.reply.array(names.len());
    names.iter().for_each(|name| call.reply.bulk(name));
    Ok(Step::Replied)
}

/// `PUBSUB NUMSUB [channel …]` and `PUBSUB SHARDNUMSUB [channel …]`
pub(crate) fn numsub(call: &mut Call<'_, '_>) -> Handled {
    let broker = broker(call)?;
    let topics = topics(call, 2);
    call.reply.array(2 * topics.len());
    for topic in &topics {
        call.reply.bulk(&topic.name);
        call.reply.count(broker.subscribers(topic, scope(call)));
    }
    Ok(Step::Replied)
}

/// `PUBSUB NUMPAT`
pub(crate) fn numpat(call: &mut Call<'_, '_>) -> Handled {
    let patterns = readable_names(call)?.len();
    call.reply.count(patterns as u64);
    Ok(Step::Replied)
}

/// Cluster clients add up the replies of all nodes.
const fn scope(call: &Call<'_, '_>) -> Scope {
    if call.server.is_cluster() { Scope::Process } else { Scope::Cluster }
}

/// The kind of topic that a command is about.
fn kind(command: &Command) -> TopicKind {
    match command.short_name() {
        "psubscribe" | "punsubscribe" | "numpat" => TopicKind::Pattern,
        "ssubscribe" | "sunsubscribe" | "spublish" | "shardchannels" | "shardnumsub" => {
            TopicKind::Shard
        }
        _ => TopicKind::Channel,
    }
}

/// Takes the arguments from `first` on.
fn topics(call: &mut Call<'_, '_>, first: usize) -> Vec<Topic> {
    let kind = kind(call.command);
    call.args.iter_mut().skip(first).map(|arg| Topic { kind, name: arg.take() }).collect()
}

fn readable_names(call: &Call<'_, '_>) -> Result<Vec<Bytes>, ErrorReply> {
    let kind = kind(call.command);
    let topics =
        broker(call)?.names(kind, scope(call)).into_iter().map(|name| Topic { kind, name });
    Ok(topics.filter(|topic| may_read(call.calls.principal, topic)).map(|one| one.name).collect())
}

fn check_name(name: &[u8]) -> Result<(), ErrorReply> {
    match name.len() {
        ..=MAX_CHANNEL => Ok(()),
        len => {
            let text = format!("channel name is {len} bytes long; the limit is {MAX_CHANNEL}");
            Err(Error::invalid(text).into())
        }
    }
}

/// Counts the command against the rate limits.
fn charge(call: &Call<'_, '_>) -> Result<(), ErrorReply> {
    let bytes = || call.args.iter().map(Arg::len).sum();
    Ok(call.calls.principal.charge(bytes, call.calls.now())?)
}

fn write_confirmation(out: &mut Encoder, command: &str, name: Option<&[u8]>, count: usize) {
    begin_push(out, command, 3);
    match name {
        Some(name) => out.bulk(name),
        None => out.null(),
    }
    out.count(count as u64);
}
