//! Node metadata: what each node says about itself (host name, role, version, labels, …).
//!
//! Only the owner writes and signs its metadata, and numbers each change ([`Version`]). A node keeps the newest version of
//! each owner and broadcasts it ([`MetaExchange`]). Metadata that is too large for a datagram is announced and fetched over
//! TLS. After its first sends, a node only reminds others of the version, and sends the metadata to those that ask.
//!
//! The metadata of a new generation announces the generation: it is the only proof of a node's identity and address, so
//! nodes list an identity only after they have verified it. When SWIM's updates name an identity without such a proof,
//! this node asks their sender for the metadata.
//!
//! A leave and a maintenance window are metadata, too: the member itself announces them.
//!
//! [`MetaExchange`]: super::meta_exchange::MetaExchange

use std::sync::Arc;
use std::time::Duration;

use super::Members;
use super::meta_exchange::FETCHES_MAX;
use super::sync_schedule::is_usable;
use crate::node::cause::Cause;
use crate::node::config::Config;
use crate::node::context::{Context, Phase};
use crate::node::counters::PacketKind;
use crate::node::failure_detector::{Detector, Trigger};
use crate::node::generation::is_credible;
use crate::node::members::member::{Identity, Member, SwimState};
use crate::node::members::member_list::Change;
use crate::node::members::stored_meta::StoredMeta;
use crate::node::mutants::Mutant;
use crate::node::parts::Parts;
use crate::node::suspects;
use crate::node::time::{Instant, Now};
use crate::record::spec::Slot;
use crate::record::{Details, NodeId, NodeMeta, Status, Version};
use crate::wire::packet::{META_NOTICE_BYTES_MAX, SECTION_HEADER_BYTES, Section, Writer};
use crate::wire::rpc::{Liveness, MEMBERS_MAX};
use crate::wire::signed_meta::{Head, SignedMeta};

/// Nodes whose metadata is asked for after one datagram with reminders, at most. A sync brings many at a lower cost.
const ASKED_AT_ONCE: usize = 2;

impl Members {
    /// The date for this node's metadata, in seconds since the Unix epoch. If the clock is behind, the date comes from
    /// other members: metadata that looks old would not be accepted.
    fn date_s(&self, now: Now) -> u64 {
        self.list.second_latest_date_s().max(now.unix_ms / 1_000)
    }

    /// This node's metadata looks older than that of a running node can be: the clock was set, or the machine suspended.
    pub(super) fn is_own_meta_old(&self, config: &Config, now: Now) -> bool {
        let age_max = config.session_key_ttl.saturating_mul(2);
        self.signed_meta.head.signed_at_s.saturating_add(age_max.as_secs()) < self.date_s(now)
    }

    /// Whether this metadata was signed so long ago that its owner cannot be a member any more: a running node signs its
    /// metadata again with each new session key, and others list it for a limited time after a failure. Both this node's
    /// clock and the metadata of two other members have to say so. So a wrong clock excludes no node.
    fn is_outdated(&self, config: &Config, now: Now, head: &Head) -> bool {
        let age_max = config.down_retention.saturating_add(config.session_key_ttl.saturating_mul(2));
        let end_s = head.signed_at_s.saturating_add(age_max.as_secs());
        end_s < now.unix_ms / 1_000 && end_s < self.list.second_latest_date_s()
    }

    /// The metadata of a node, this one included.
    fn envelope(&self, core: &Context, id: NodeId) -> Option<&SignedMeta> {
        if id == core.me.id { Some(&self.signed_meta) } else { self.list.signed_meta(id) }
    }

    /// The metadata of these nodes, as far as it is known.
    pub(in crate::node) fn metas_of(&self, core: &Context, owners: &[NodeId]) -> Vec<SignedMeta> {
        owners.iter().take(FETCHES_MAX).filter_map(|id| self.envelope(core, *id)).cloned().collect()
    }

    // ---- own metadata --------------------------------------------------------------------------------------------

    /// This node, as it lists itself.
    pub(in crate::node) fn own_member(&self, core: &Context) -> Member {
        Member {
            swim: SwimState { identity: core.me, incarnation: core.incarnation, liveness: Liveness::Alive },
            status: if core.config.has(Mutant::SelfDown) && core.incarnation > 0 {
                Status::Down
            } else if core.phase == Phase::Left && self.meta.left {
                Status::Left
            } else if *self.meta.shuts_down {
                Status::Suspect
            } else {
                Status::Ready
            },
            since_ms: self.started_ms,
            meta: Some(Arc::clone(&self.meta)),
            heard: Instant::ZERO,
            rtt: None,
            distance: None,
            tcp_only: false,
            is_unreached: false,
            is_cut_off: self.is_cut_off,
            is_admitted: self.list.is_admitted(core.me.id),
            spec: self.list.spec(core.me.id),
        }
    }

    /// Changes this node's metadata and broadcasts it.
    pub(in crate::node) fn update_own_meta(
        &mut self,
        core: &mut Context,
        now: Now,
        change: impl FnOnce(&mut NodeMeta),
    ) {
        let before = self.own_member(core);
        self.update_own_meta_from(core, now, before, change);
    }

    /// The same, if something else about this node has changed, too: `before` is this node as listeners know it.
    pub(super) fn update_own_meta_from(
        &mut self,
        core: &mut Context,
        now: Now,
        before: Member,
        change: impl FnOnce(&mut NodeMeta),
    ) {
        change(Arc::make_mut(&mut self.meta));
        let Identity { id, generation, .. } = core.me;
        let last = self.signed_meta.head.version;
        let seq = if last.generation == generation { last.seq + 1 } else { 1 };
        let head = core.head(Version { generation, seq }, self.date_s(now));
        self.signed_meta = core.signer.sign_meta(head, &self.meta, &core.changed_tables);
        let after = self.own_member(core);
        // Listeners do not see a new session key.
        if before != after {
            core.member_event(Cause::Local, Some(Box::new(before)), Some(Box::new(after)));
        }
        self.broadcast_meta(core, now, id);
    }

    /// Changes the details of this node's metadata, unless the result exceeds a limit.
    pub(in crate::node) fn update_details(&mut self, core: &mut Context, now: Now, change: impl FnOnce(&mut Details)) {
        let mut details = self.meta.details.clone();
        change(&mut details);
        if details != self.meta.details && details.validate().is_ok() {
            self.update_own_meta(core, now, |meta| meta.details = details);
        }
    }

    // ---- metadata of other nodes ---------------------------------------------------------------------------------

    /// Handles metadata that another member announces: lists its owner in the generation that it proves.
    pub(in crate::node) fn handle_announced_meta(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        sender: NodeId,
        meta: &SignedMeta,
    ) {
        let Head { owner, version, .. } = meta.head;
        let me = parts.core.me.id;
        if self.forgotten.contains(owner, version.generation) {
            return self.ask_forgotten_node(parts, now, owner);
        }
        if meta.certificate.is_empty() {
            let known = self.envelope(parts.core, owner).map(|known| Arc::clone(&known.certificate));
            if let Some(certificate) = known {
                self.handle_announced_meta(parts, now, sender, &meta.with_certificate(certificate));
            }
            // Its certificate is unknown, or newer than the known one.
            if owner != me && self.list.is_newer_meta(&meta.head) {
                self.metas.want(owner, sender);
            }
            return;
        }
        let is_unknown = owner != me && !self.list.contains(owner);
        // The leave of a node that this one does not list is no news.
        if is_unknown && (self.list.len() >= MEMBERS_MAX || meta.meta().is_ok_and(|meta| meta.left)) {
            return;
        }
        self.handle_meta(parts, now, meta, true, Cause::Metadata);
        let Some(signed) = self.list.signed_meta(owner) else { return };
        let alive = SwimState { identity: Identity::from(&signed.head), incarnation: 0, liveness: Liveness::Alive };
        if !self.list.has_signed_leave(owner) && self.list.is_newer(&alive) {
            self.list_alive(parts, now, alive, Cause::Gossip);
        }
    }

    /// Handles metadata from any source. Only metadata with a valid signature counts, and only the newest version of an
    /// owner. The caller lists the owner.
    pub(super) fn handle_meta(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        meta: &SignedMeta,
        broadcast: bool,
        cause: Cause,
    ) {
        let Head { owner, version, addr, .. } = meta.head;
        let me = parts.core.me.id;
        if !is_credible(now, version) || !is_usable(addr) || parts.spec.is_removed(parts.core, owner) {
            parts.core.stats.meta_refused += 1;
            return;
        }
        let is_news = if owner == me { self.is_foreign(meta) } else { self.list.is_newer_meta(&meta.head) };
        if !is_news {
            return;
        }
        let is_known = owner == me || self.list.signed_meta(owner).is_some();
        // A member from the disk looks old after a long outage, too.
        if !is_known && self.is_outdated(&parts.core.config, now, &meta.head) && self.remembered(owner).is_none() {
            parts.core.stats.meta_refused += 1;
            return;
        }
        let verify = |stored: &StoredMeta| parts.spec.is_valid_meta(stored);
        let Ok(stored) = self.list.verified_meta(meta, verify) else {
            parts.core.stats.meta_refused += 1;
            return;
        };
        if owner == me {
            return self.check_duplicate_id(parts, now, &stored);
        }
        self.metas.found(owner);
        if self.list.signed_meta(owner).is_none_or(|known| known.certificate != meta.certificate) {
            self.metas.announce_certificate(owner);
        }
        parts.core.channel.set_peer(Arc::clone(&stored.signed));
        let generation = self.list.signed_meta(owner).map_or(u64::MAX, |known| known.head.version.generation);
        if let Some(change) = self.list.apply_meta(now.unix_ms, stored) {
            if version.generation > generation && is_same_process(&change) {
                parts.detector.false_down(now, owner);
            }
            self.member_changed(parts, now, cause, change);
        }
        self.apply_leave(parts, now, owner);
        self.note_maintenance(parts.detector, now, owner);
        if broadcast {
            self.broadcast_meta(parts.core, now, owner);
        }
    }

    /// Stops probing a member whose metadata says that it has left.
    pub(super) fn apply_leave(&mut self, parts: &mut Parts<'_>, now: Now, owner: NodeId) {
        let list = &self.list;
        let Some(member) = list.get(owner) else { return };
        let is_current = |meta: &SignedMeta| meta.head.version.generation >= member.swim.identity.generation;
        let has_left = member.meta.is_some_and(|meta| meta.left) && list.signed_meta(owner).is_some_and(is_current);
        if has_left && member.swim.is_active() && !parts.core.config.has(Mutant::IgnoreLeave) {
            let gone = SwimState { liveness: Liveness::Down, ..member.swim };
            // Not gossiped: SWIM's `Down` would overtake the metadata at some nodes, and they would show a failure
            // first.
            self.apply(parts, now, gone, false, Cause::Left);
        }
    }

    // ---- maintenance windows -------------------------------------------------------------------------------------

    /// Only the machine of a member is probed during the maintenance window that it has announced.
    pub(super) fn note_maintenance(&mut self, detector: &mut Detector, now: Now, owner: NodeId) {
        let list = &mut self.list;
        let Some(member) = list.get(owner) else { return };
        let window_s = member.meta.map_or(0, |meta| meta.maintenance_s);
        let generation = member.swim.identity.generation;
        let is_current = list.signed_meta(owner).is_some_and(|meta| meta.head.version.generation == generation);
        if window_s > 0 && is_current {
            list.set_maintenance(owner, now.mono + Duration::from_secs(window_s.into()));
            detector.stop(owner);
        }
    }

    /// A new node runs at the address of one that has announced a restart: that one does not come back. It is probed now, and
    /// found to be gone.
    pub(super) fn end_maintenance_of_predecessor(&mut self, parts: &mut Parts<'_>, now: Now, new: SwimState) {
        if !new.is_active() {
            return;
        }
        for old in self.list.in_maintenance_at(new.identity.addr) {
            // Old news of a node that had the address before ends no window. Generations alone do not tell, as they may be ahead of the clock.
            let signed_at_s = |id| self.list.signed_meta(id).map(|meta| meta.head.signed_at_s);
            let is_later =
                new.identity.generation > old.generation || signed_at_s(new.identity.id) >= signed_at_s(old.id);
            if is_later && new.identity.took_over_from(&old) {
                self.list.set_maintenance(old.id, Instant::ZERO);
                parts.detector.start(parts.core, &self.list, now, old.id, Trigger::Doubt);
            }
        }
    }

    /// How much longer a member's maintenance window lasts, in milliseconds.
    pub(super) fn maintenance_ms(&self, now: Now, id: NodeId) -> u32 {
        let left = self.list.maintenance_until(id) - now.mono;
        u32::try_from(left.as_millis()).unwrap_or(u32::MAX)
    }

    /// Shortens maintenance windows that were announced some time ago. Metadata says how long the window is; the node
    /// that passes it on says how much of it is left.
    pub(in crate::node) fn shorten_maintenance(
        &mut self,
        now: Now,
        windows: impl IntoIterator<Item = (NodeId, Version, u32)>,
    ) {
        for (owner, version, left_ms) in windows {
            let until = now.mono + Duration::from_millis(left_ms.into());
            let is_same = self.list.signed_meta(owner).is_some_and(|known| known.head.version == version);
            if is_same && self.list.maintenance_until(owner) > until {
                self.list.set_maintenance(owner, until);
            }
        }
    }

    // ---- broadcasts ----------------------------------------------------------------------------------------------

    /// Starts to broadcast the metadata of `owner`. News about its status are urgent: a leave, a maintenance window, a
    /// shutdown, and a new generation, which ends the status `down`.
    fn broadcast_meta(&mut self, core: &mut Context, now: Now, owner: NodeId) {
        let list = &self.list;
        let meta = list.get(owner).map_or(Some(&self.meta), |member| member.meta);
        let is_away = list.maintenance_until(owner) > now.mono || meta.is_some_and(|meta| *meta.shuts_down);
        let is_leave = list.get(owner).map_or(core.phase.is_leaving(), |member| member.status == Status::Left);
        let is_new = self.envelope(core, owner).is_some_and(|meta| meta.head.version.seq == 1);
        self.metas.broadcast(core, now, owner, list.active_count() + 1, is_away || is_leave || is_new);
    }

    /// The certificate of a node is new: its next broadcast contains it.
    pub(in crate::node) fn announce_certificate(&mut self, id: NodeId) {
        self.metas.announce_certificate(id);
    }

    /// Spec entries are to be broadcast: schedules a round.
    pub(in crate::node) fn schedule_broadcast(&self, core: &mut Context, now: Now) {
        self.metas.schedule_round(core, now);
    }

    /// Sends queued metadata and spec entries to a few random members.
    pub(in crate::node) fn broadcast_timer(&mut self, parts: &mut Parts<'_>, now: Now) {
        self.metas.begin_round(now);
        let fanout = parts.core.config.fanout;
        for to in suspects::choose(parts.core, &self.list, fanout) {
            let mut writer = parts.core.writer();
            let rest = self.piggyback(parts, to.id, &mut writer);
            parts.core.send(to, PacketKind::Metadata, writer);
            parts.spec.send(parts.core, to, &rest);
        }
        self.metas.end_round(parts.core, now, parts.spec.gossiped());
    }

    /// Adds queued broadcasts to a datagram, as many as fit: node metadata, then spec entries. Returns the
    /// next spec entries, which did not fit.
    pub(super) fn piggyback(&mut self, parts: &mut Parts<'_>, to: NodeId, writer: &mut Writer) -> Vec<Slot> {
        self.piggyback_meta(parts.core, to, writer);
        parts.spec.piggyback(writer)
    }

    fn piggyback_meta(&mut self, core: &Context, to: NodeId, writer: &mut Writer) {
        // An entry whose metadata was removed would block the queue.
        loop {
            let first = self.metas.next().next();
            match first.filter(|first| self.envelope(core, *first).is_none()) {
                Some(removed) => self.metas.stop_broadcast(removed),
                None => break,
            }
        }
        if !self.metas.has_broadcasts() {
            return;
        }
        // For a far member, the question after a reminder would take long.
        let takes_reminders = self.list.trip(to).is_zero();
        let (mut whole, mut reminders) = (Vec::new(), Vec::new());
        let mut room = writer.room().saturating_sub(3 * SECTION_HEADER_BYTES);
        for owner in self.metas.next() {
            // The sender's metadata has its session key, and the receiver's shows a copy of its disk.
            let is_brief = takes_reminders && self.metas.has_spread(owner) && owner != core.me.id && owner != to;
            let Some(version) = self.envelope(core, owner).map(|meta| meta.head.version) else { break };
            let meta = (!is_brief).then(|| self.short_meta(core, owner)).flatten();
            let len =
                meta.as_ref().map(SignedMeta::encoded_len_max).filter(|len| *len <= core.config.section_bytes_max());
            let Some(left) = room.checked_sub(len.unwrap_or(META_NOTICE_BYTES_MAX)) else {
                // It may fit without the headers of other sections.
                whole.extend(meta.filter(|_| whole.is_empty() && reminders.is_empty()));
                break;
            };
            room = left;
            match meta {
                Some(meta) => whole.push(meta),
                None => reminders.push((owner, version)),
            }
        }
        let sent = Self::write_metas(core, writer, whole.into_iter()) + writer.meta_reminders(&reminders);
        self.metas.sent(sent);
    }

    /// The metadata of a node in the form for datagrams: with its certificate only if that is new to the cluster.
    fn short_meta(&self, core: &Context, id: NodeId) -> Option<SignedMeta> {
        let meta = self.envelope(core, id)?;
        Some(if self.metas.is_certificate_new(id) { meta.clone() } else { meta.with_certificate(Arc::default()) })
    }

    /// Adds metadata to a datagram, as much as fits. Large metadata is announced. Returns the number of owners.
    pub(super) fn write_metas(core: &Context, writer: &mut Writer, metas: impl Iterator<Item = SignedMeta>) -> usize {
        let section_bytes_max = core.config.section_bytes_max();
        let mut room = writer.room().saturating_sub(SECTION_HEADER_BYTES);
        let (mut small, mut notices) = (Vec::new(), Vec::new());
        for meta in metas {
            let is_large = meta.encoded_len_max() > section_bytes_max;
            let len = if is_large { META_NOTICE_BYTES_MAX } else { meta.encoded_len_max() };
            if len > room {
                break;
            }
            room -= len;
            if is_large {
                notices.push((meta.head.owner, meta.head.version));
            } else {
                small.push(meta);
            }
        }
        writer.meta(small.iter()) + writer.meta_notices(&notices)
    }

    /// Handles the sections that refer to metadata, and ignores all others.
    pub(in crate::node) fn handle_meta_section(
        &mut self,
        core: &mut Context,
        now: Now,
        sender: NodeId,
        section: Section<'_>,
    ) {
        match section {
            Section::MetaWanted(ids) => self.handle_meta_wanted(core, now, sender, &ids),
            Section::MetaNotices(notices) => self.fetch_meta(core, now, sender, &notices),
            Section::MetaReminders(reminders) => self.handle_reminders(core, sender, &reminders),
            Section::Maintenance(windows) => self.shorten_maintenance(now, windows),
            _ => {}
        }
    }

    // ---- requests ------------------------------------------------------------------------------------------------

    /// A member announces metadata that is too large for a datagram: fetches what is new.
    pub(in crate::node) fn fetch_meta(
        &mut self,
        core: &mut Context,
        now: Now,
        from: NodeId,
        notices: &[(NodeId, Version)],
    ) {
        self.metas.fetch(core, &self.list, now, from, notices);
    }

    /// A member reminds of metadata: asks it for what is new.
    pub(in crate::node) fn handle_reminders(&self, core: &mut Context, from: NodeId, reminders: &[(NodeId, Version)]) {
        let is_new = |(owner, version): &&(NodeId, Version)| {
            self.envelope(core, *owner).is_none_or(|known| known.head.version < *version)
        };
        let wanted: Vec<_> = reminders.iter().filter(is_new).map(|(owner, _)| *owner).take(ASKED_AT_ONCE).collect();
        // An answer has room for the metadata of one node with its certificate.
        for (owner, to) in wanted.into_iter().zip(self.list.identity(from).into_iter().cycle()) {
            let mut writer = core.writer();
            writer.meta_wanted(std::iter::once(owner));
            core.send(to, PacketKind::Metadata, writer);
        }
    }

    /// Makes sure that missing metadata is asked for.
    pub(in crate::node) fn schedule_missing_meta(&self, core: &mut Context, now: Now) {
        self.metas.schedule_request(core, now);
    }

    /// Asks for missing metadata.
    pub(in crate::node) fn request_missing_meta(&mut self, core: &mut Context, now: Now) {
        self.metas.request_missing(core, &self.list, now);
    }

    /// A member asks for the metadata of these nodes.
    pub(in crate::node) fn handle_meta_wanted(&self, core: &mut Context, now: Now, sender: NodeId, ids: &[NodeId]) {
        if let Some(to) = self.list.identity(sender) {
            self.send_metas(core, now, to, ids);
        }
    }

    /// Sends the metadata of these nodes, and how much longer their maintenance windows last.
    pub(super) fn send_metas(&self, core: &mut Context, now: Now, to: Identity, ids: &[NodeId]) {
        let mut writer = core.writer();
        let metas = self.metas_of(core, ids);
        let windows = metas.iter().map(|SignedMeta { head: Head { owner, version, .. }, .. }| {
            (*owner, *version, self.maintenance_ms(now, *owner))
        });
        writer.maintenance(&windows.filter(|(_, _, left_ms)| *left_ms > 0).collect::<Vec<_>>());
        Self::write_metas(core, &mut writer, metas.into_iter());
        core.send(to, PacketKind::Metadata, writer);
    }
}

/// Whether the process that wrote this metadata also wrote the metadata before it.
fn is_same_process(change: &Change) -> bool {
    let started = |member: &Member| member.meta.as_ref().map(|meta| meta.started_generation);
    change.old.as_ref().and_then(started).is_some_and(|before| started(&change.new) == Some(before))
}
