//! Commands for channels.

use super::{Parsed, Request, container, help, session, table};
use crate::{ChannelKind, Glob, PubSubQuery, SessionCommand, TopicKind};

const PER_ARGUMENT: &str = "O(n) in the number of arguments";
const PER_CHANNEL: &str = "O(n) in the number of channels";

table! { PubSub;
    subscribe "channel [channel ...]" [PubSub NoScript Loading Stale] "2.0.0" "Subscribes to channels"
        complexity PER_CHANNEL;
    unsubscribe "[channel [channel ...]]" [PubSub NoScript Loading Stale] "2.0.0" "Unsubscribes from channels"
        complexity PER_CHANNEL;
    psubscribe "pattern [pattern ...]" [PubSub NoScript Loading Stale]
        "2.0.0" "Subscribes to all channels that match patterns" complexity PER_ARGUMENT;
    punsubscribe "[pattern [pattern ...]]" [PubSub NoScript Loading Stale] "2.0.0" "Unsubscribes from patterns"
        complexity "O(n) in the number of patterns";
    ssubscribe "shardchannel [shardchannel ...]" [PubSub NoScript Loading Stale] [not_key]
        "7.0.0" "Subscribes to shard channels" complexity PER_CHANNEL;
    sunsubscribe "[shardchannel [shardchannel ...]]" [PubSub NoScript Loading Stale] [not_key]
        "7.0.0" "Unsubscribes from shard channels" complexity PER_CHANNEL;
    publish "channel message" [PubSub Loading Stale Fast] "2.0.0" "Sends a message to the subscribers of a channel"
        complexity "O(n) in the number of receivers and patterns";
    spublish "shardchannel message" [PubSub Loading Stale Fast] [not_key]
        "7.0.0" "Sends a message to the subscribers of a shard channel" complexity "O(n) in the number of receivers";
    pubsub(container) [] "2.8.0" "Information about subscriptions" {
        channels "[pattern]" [PubSub Loading Stale] "2.8.0" "Returns the channels that have subscribers"
            complexity PER_CHANNEL;
        numsub "[channel [channel ...]]" [PubSub Loading Stale] "2.8.0" "Counts the subscribers of channels"
            complexity PER_ARGUMENT;
        numpat [PubSub Loading Stale] "2.8.0" "Counts the patterns that have subscribers"
            complexity "O(n) in the number of patterns";
        shardchannels "[pattern]" [PubSub Loading Stale] "7.0.0" "Returns the shard channels that have subscribers"
            complexity PER_CHANNEL;
        shardnumsub "[channel [channel ...]]" [PubSub Loading Stale]
            "7.0.0" "Counts the subscribers of shard channels" complexity PER_ARGUMENT;
        help [Loading Stale @Slow] "6.2.0" "Prints this help";
    };
}

parsers! { request;
    subscribe => subscribe_to(TopicKind::Channel, request);
    psubscribe => subscribe_to(TopicKind::Pattern, request);
    ssubscribe => subscribe_to(TopicKind::Shard, request);
    unsubscribe => unsubscribe_from(TopicKind::Channel, request);
    punsubscribe => unsubscribe_from(TopicKind::Pattern, request);
    sunsubscribe => unsubscribe_from(TopicKind::Shard, request);
    publish => publish_to(ChannelKind::Global, request);
    spublish => publish_to(ChannelKind::Shard, request);
    channels => list(TopicKind::Channel, request);
    shardchannels => list(TopicKind::Shard, request);
    numsub => count(TopicKind::Channel, request);
    shardnumsub => count(TopicKind::Shard, request);
    numpat => session(SessionCommand::PubSub(PubSubQuery::PatternsCount));
}

fn subscribe_to(kind: TopicKind, request: Request<'_>) -> Parsed<'_> {
    session(SessionCommand::Subscribe { kind, names: request.words_from(1) })
}

fn unsubscribe_from(kind: TopicKind, request: Request<'_>) -> Parsed<'_> {
    session(SessionCommand::Unsubscribe { kind, names: request.words_from(1) })
}

fn publish_to(kind: ChannelKind, request: Request<'_>) -> Parsed<'_> {
    session(SessionCommand::Publish { kind, channel: request.word(1), message: request.word(2) })
}

fn list(kind: TopicKind, request: Request<'_>) -> Parsed<'_> {
    if request.len() > 3 {
        return Err(request.subcommand_arity());
    }
    let pattern = request.options_from(2).next().map(Glob::new);
    session(SessionCommand::PubSub(PubSubQuery::Channels { kind, pattern }))
}

fn count(kind: TopicKind, request: Request<'_>) -> Parsed<'_> {
    let channels = request.words_from(2);
    session(SessionCommand::PubSub(PubSubQuery::SubscribersCounts { kind, channels }))
}
