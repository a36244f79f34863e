//! Which part of a node sees to which request and message, and what it does as time passes.

use cluster::{NodeId, Now, RequestId, WallTime};

use crate::config::Guarantee;
use crate::error::Error;
use crate::expiry::Expiry;
use crate::keyspace::siblings::Context;
use crate::level::Level;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Early, Out, Replica};
use crate::replica::Overwrite;
use crate::request::{Reply, Request};
use crate::version::{Key, Value, Version};

/// Of how many keys a node looks up what its table has with each probe.
const SETTLED: usize = 256;

impl Replica {
    pub(crate) fn request(&mut self, now: Now, id: RequestId, body: Request, out: &mut Out) {
        if body.is_of_cell() {
            if let Some((key, change, level)) = body.into_change() {
                if key.layout_number().is_some() {
                    // No client has any business there.
                    let bytes = key.as_str().len();
                    return out.respond_now(id, Err(Error::TooLarge { bytes, limit: 0 }));
                }
                self.begin_change(now, id, key, change, level, out);
            }
            return;
        }
        match body {
            Request::Get { key, read_quorum } => {
                self.begin_get(now, id, key, read_quorum.map(Level::Replicas), out);
            }
            Request::Replace { key, value, context, level, time_to_live } => {
                let key = Key::siblings(key.as_str());
                let until = time_to_live.map(|span| Expiry::after(now, span));
                self.begin_addition(now, (id, key), (value, until), context, level, out);
            }
            Request::Put { key, value, write_quorum } if key.has_siblings() => {
                let (replaces, level) = (Context::default(), write_quorum.map(Level::Replicas));
                self.begin_addition(now, (id, key), (Some(value), None), replaces, level, out);
            }
            Request::Delete { key, write_quorum } if key.has_siblings() => {
                let level = write_quorum.map(Level::Replicas);
                self.begin_addition(now, (id, key), (None, None), Context::all(), level, out);
            }
            Request::Write { key, value, level, time_to_live, .. } if key.has_siblings() => {
                let until = time_to_live.map(|span| Expiry::after(now, span));
                let replaces = if value.is_none() { Context::all() } else { Context::default() };
                self.begin_addition(now, (id, key), (value, until), replaces, level, out);
            }
            Request::Put { key, value, write_quorum } => {
                let level = write_quorum.map(Level::Replicas);
                self.begin_put(now, id, key, Some(value.lasting(None)), level, out);
            }
            Request::Delete { key, write_quorum } => {
                self.begin_put(now, id, key, None, write_quorum.map(Level::Replicas), out);
            }
            Request::List { prefix, after, max } => {
                self.begin_list(now, id, (prefix, after), max, out);
            }
            Request::Read { key, level } => self.begin_get(now, id, key, Some(level), out),
            Request::Write { key, value, level, time_to_live, .. } => {
                let time_to_live =
                    time_to_live.filter(|_| !self.config.planted.is(Mutant::IgnoresTimeToLive));
                let until = time_to_live.map(|span| Expiry::after(now, span));
                let value = value.map(|value| value.lasting(until));
                self.begin_put(now, id, key, value, level, out);
            }
            Request::Status => out.respond_now(id, Ok(Reply::Status(self.status()))),
            Request::Usage => {
                let (value, guarantee) =
                    (Some(Value::encoded(&self.usage())), Guarantee::Convergent);
                out.respond_now(id, Ok(Reply::Value { value, version: Version::ZERO, guarantee }));
            }
            Request::Layout { change, weights, is_preview } => {
                self.on_layout_request(now, id, (change, &weights), is_preview, out);
            }
        }
    }

    pub(crate) fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out) {
        let is_introduction = matches!(message, Message::Layouts { .. } | Message::Emptied { .. });
        if self.conflicts_with(from) && !is_introduction {
            self.counts.dropped += 1;
            return;
        }
        match message {
            Message::Read { .. }
            | Message::ReadMany { .. }
            | Message::Query { .. }
            | Message::QueryMany { .. }
            | Message::Store { .. }
            | Message::StoreMany { .. }
            | Message::List { .. }
            | Message::Prepare { .. }
                if self.may_be_new() =>
            {
                // What is lost is sent again.
                if self.early.len() < self.config.operations_max() {
                    self.early.push(Early::Message(from, message));
                }
            }
            Message::Read { op, .. }
            | Message::ReadMany { op, .. }
            | Message::Query { op, .. }
            | Message::QueryMany { op, .. }
            | Message::Store { op, .. }
            | Message::StoreMany { op, .. }
            | Message::List { op, .. }
            | Message::Prepare { op, .. }
            | Message::Pending { op }
                if self.may_be_behind(from, op)
                    && !self.config.planted.is(Mutant::AnswersOldLayout) =>
            {
                self.tell_layouts(from, true, out);
            }
            Message::Layouts { incarnation, layouts, is_filled, asks } => {
                self.on_layouts(now, (from, incarnation), *layouts, (is_filled, asks), out);
            }
            Message::Ping if self.is_whole() || self.may_be_new() => {
                self.answer_now(from, Message::Pong, out);
            }
            Message::Ping => self.answer_now(from, Message::Rebuilding, out),
            Message::Pong => {
                self.note_answer(from, out);
                self.peers.set_rebuilding(from, false);
            }
            Message::Rebuilding => {
                self.note_answer(from, out);
                self.peers.set_rebuilding(from, true);
            }
            // What it would say may be less than it has said before.
            Message::Read { .. }
            | Message::ReadMany { .. }
            | Message::Query { .. }
            | Message::QueryMany { .. }
            | Message::List { .. }
            | Message::Prepare { .. }
                if !self.is_whole() => {}
            Message::Prepare { op, key, ballot, tries } => {
                self.on_prepare(now, from, op, key, (ballot, tries), out);
            }
            Message::Promised { op, ballot, entry, is_copy } => {
                self.note_answer(from, out);
                self.on_promised(now, from, (op, ballot), (entry, is_copy), out);
            }
            Message::Refused { op, ballot, promised } => {
                self.note_answer(from, out);
                self.on_refused(now, from, op, (ballot, promised), out);
            }
            Message::List { op, prefix, after, max } => {
                self.on_list(now, from, op, (&prefix, after.as_ref()), max, out);
            }
            Message::Listed { op, keys, is_last } => {
                self.note_answer(from, out);
                self.on_keys(from, op, keys, is_last, out);
            }
            Message::Read { op, key } => self.on_read(from, op, &key, out),
            Message::ReadMany { op, keys } => self.on_read_many(from, op, &keys, out),
            Message::Query { op, key } => self.on_query(from, op, &key, out),
            Message::QueryMany { op, keys } => self.on_query_many(from, op, &keys, out),
            Message::StoreMany { op, entries } => self.on_store_many(from, op, entries, out),
            Message::Store { op, key, .. } if self.is_fenced(from, op, &key, out) => {}
            Message::Store { op, key, entry } => {
                let later = self.superseding(&key, entry.version);
                let ack = self.acknowledgement(op, entry.version, later);
                match key.is_cell() {
                    true => self.on_accept(from, Some(op), (key, entry), ack, out),
                    false => self.on_store(from, key, entry, ack, Overwrite::No, out),
                }
            }
            Message::Kept { op, version } if self.is_proposal(op) => {
                self.note_answer(from, out);
                self.on_accepted(now, from, op, version, false, out);
            }
            Message::Stored { op, version } if self.is_proposal(op) => {
                self.note_answer(from, out);
                self.on_accepted(now, from, op, version, true, out);
            }
            Message::Kept { op, version } => {
                self.note_answer(from, out);
                self.on_kept(from, op, version, out);
            }
            Message::Emptied { incarnation } => self.on_emptied(now, from, incarnation, out),
            Message::Noted { heard, .. } if heard > self.incarnation => {
                self.on_outlived(heard, out);
            }
            Message::Noted { incarnation, is_whole, layouts, .. } => {
                self.on_noted(now, from, (incarnation, is_whole), layouts, out);
            }
            Message::Fetch { op, after, layout } => {
                self.on_fetch(from, op, (after.as_ref(), layout), out);
            }
            Message::Page { op, entries, is_last, collected } => {
                self.on_page(from, op, entries, (is_last, &collected), out);
            }
            Message::Compare { op, after, parts } => {
                self.on_compare(from, op, after.as_ref(), &parts, out);
            }
            Message::Compared { op, parts } => {
                self.note_answer(from, out);
                self.on_compared(now, from, op, &parts, out);
            }
            Message::Pending { op } => self.on_pending(from, op, out),
            Message::UnderWay { op, next, oldest } => {
                self.note_answer(from, out);
                self.on_under_way(from, op, (next, oldest), out);
            }
            Message::Outlived { incarnation } => self.on_outlived(incarnation, out),
            Message::Collect { tombstones, fences } => self.on_collect(tombstones, fences, out),
            Message::Hint { key, entry } => {
                let version = entry.version;
                let ack = Message::HintStored { key: key.clone(), version };
                // The version of siblings names no writer.
                if !key.has_siblings() && self.is_fenced(version.writer(), version.op(), &key, out)
                {
                    return self.answer_now(from, ack, out);
                }
                if key.is_cell() {
                    return self.on_accept(from, None, (key, entry), ack, out);
                }
                let overwrite = match self.config.planted.is(Mutant::HintsOverwrite) {
                    true => Overwrite::Yes,
                    false => Overwrite::No,
                };
                self.on_store(from, key, entry, ack, overwrite, out);
            }
            Message::Held { op, entry } => {
                self.note_answer(from, out);
                self.on_held(now, from, op, entry, out);
            }
            Message::HeldMany { op, entries } => {
                self.note_answer(from, out);
                self.on_held_many(now, from, op, entries, out);
            }
            Message::Tag { op, version } => {
                self.note_answer(from, out);
                self.on_tag(now, from, op, version, out);
            }
            Message::Stored { op, version } => {
                self.note_answer(from, out);
                self.on_stored(now, from, op, (version, None), out);
            }
            Message::Superseded { op, version, counter } => {
                self.note_answer(from, out);
                self.on_stored(now, from, op, (version, Some(counter)), out);
            }
            Message::Forward { op, entries, others } => {
                self.on_forward(now, (from, op), entries, &others, out);
            }
            Message::Forwarded { coordinator, op, entries } => {
                let is_misled = self.config.planted.is(Mutant::AnswersForwarder);
                let coordinator = if is_misled { from } else { coordinator };
                self.on_forwarded(now, (coordinator, op), entries, out);
            }
            Message::ReadClock { op } => {
                self.answer_now(from, Message::Time { op, nanos: now.wall.as_nanos() }, out);
            }
            Message::Time { op, nanos } if self.horizon.is_poll(op) => {
                self.horizon.on_time(from, WallTime::from_nanos(nanos));
            }
            Message::Time { op, nanos } => {
                self.note_answer(from, out);
                self.on_time(now, from, op, WallTime::from_nanos(nanos), out);
            }
            Message::HintStored { key, version } => {
                self.note_answer(from, out);
                self.on_hint_stored(from, &key, version, out);
            }
        }
    }

    pub(crate) fn timer(&mut self, now: Now, out: &mut Out) {
        if now.monotonic >= self.next_probe {
            self.next_probe = now.monotonic + self.config.probe_interval();
            self.probe(out);
            self.find_laggards();
            self.listings_go_on(now, out);
            self.rebuild_goes_on(out);
            self.relayout_goes_on(now, out);
            self.collect(out);
            self.compare(now, out);
            self.drop_expired(now, out);
            self.log.time_passes(self.needed());
            self.storage.settle_rows(SETTLED);
        }
        while let Some(count) = self.operations.next_due(now.monotonic) {
            self.on_wake(now, count, out);
        }
        self.proposals_go_on(now, out);
    }

    /// Hands itself what it sent itself, as far as the disk has come.
    pub(crate) fn hear_itself(&mut self, now: Now, out: &mut Out) {
        loop {
            while self.held.front().is_some_and(|&(needed, _)| needed <= self.durable) {
                self.inbox.extend(self.held.pop_front().map(|(_, message)| message));
            }
            let Some(message) = self.inbox.pop_front() else { return };
            self.receive(now, self.id, message, out);
        }
    }
}
