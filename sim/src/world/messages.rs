//! Records what passes between the nodes, for the playground's drawing. It only reads the world, so no run depends on it.

use gossipd::node::PacketKind;
use gossipd::record::Status;
use serde::Serialize;

use super::World;
use super::host::HostId;

/// Messages that wait for their reader. Further messages are dropped.
const MESSAGES_MAX: usize = 20_000;

/// What a [`Message`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Content {
    /// A datagram has left its sender.
    Datagram {
        /// Its time on the way; none: the network drops it.
        takes_us: Option<u64>,
        /// Most datagrams of this step of the sender were gossip, not probes. The datagram itself is sealed.
        is_news: bool,
    },
    /// The receiver lists a member with another status. If it is the sender, too, it has found that out by itself.
    Learned {
        /// The member's host.
        subject: usize,
        /// Its new status.
        status: Status,
    },
    /// The sender has told all nodes a lie about the receiver.
    Lie {
        /// The name of the claim.
        claim: &'static str,
    },
}

/// Something that has passed from a host to another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Message {
    /// When.
    pub at_us: u64,
    /// The sender's host.
    pub from: usize,
    /// The receiver's host.
    pub to: usize,
    /// What it is.
    #[serde(flatten)]
    pub content: Content,
}

#[derive(Default)]
pub(super) struct Recorder {
    messages: Vec<Message>,
    /// The sender of the next input.
    pub(super) sender: Option<HostId>,
}

/// Counts from before a node's step.
pub(super) struct Before {
    messages: usize,
    changes: usize,
    news: u64,
}

impl World {
    /// The messages since the last call. The first call starts the recording.
    pub fn take_messages(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.recorder.get_or_insert_default().messages)
    }

    pub(super) fn record_message(&mut self, from: HostId, to: HostId, content: Content) {
        let at_us = self.now_us();
        if let Some(recorder) = self.recorder.as_mut().filter(|recorder| recorder.messages.len() < MESSAGES_MAX) {
            recorder.messages.push(Message { at_us, from: from.index(), to: to.index(), content });
        }
    }

    fn news_sent(&self, host: HostId) -> u64 {
        let sent = self.host(host).node().into_iter().flat_map(|node| node.stats().sent());
        let news = sent.filter(|(kind, _)| matches!(kind, PacketKind::Gossip | PacketKind::Specs));
        news.map(|(_, traffic)| traffic.datagrams).sum()
    }

    /// None: nothing is recorded.
    pub(super) fn record_before_step(&self, host: HostId) -> Option<Before> {
        let messages = self.recorder.as_ref()?.messages.len();
        Some(Before { messages, changes: self.observations().changes().len(), news: self.news_sent(host) })
    }

    pub(super) fn record_after_step(&mut self, host: HostId, before: &Before) {
        let news = self.news_sent(host).saturating_sub(before.news);
        let Some(recorder) = &mut self.recorder else { return };
        let sender = recorder.sender.take().unwrap_or(host);
        let sent = recorder.messages.get_mut(before.messages..).unwrap_or_default();
        let is_mostly_news = 2 * news > sent.len() as u64;
        for message in sent {
            if let Content::Datagram { is_news, .. } = &mut message.content {
                *is_news = is_mostly_news;
            }
        }
        let changes =
            self.observations().changes().iter().skip(before.changes).filter(|change| change.old != change.new);
        let learned: Vec<_> = changes.filter_map(|change| Some((change.subject, change.new?))).collect();
        for (subject, status) in learned {
            self.record_message(sender, host, Content::Learned { subject, status });
        }
    }
}
